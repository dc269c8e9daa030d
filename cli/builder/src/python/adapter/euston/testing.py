"""Stand-ins for the database, the key-value stores and the Broker, for tests without a cluster."""

from __future__ import annotations

import contextlib
import json
import os
import re
import sqlite3
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from ._backend import EustonError, Rows, Value, use
from ._outbox import Outbox
from ._sql import analyze


def reset(migrations: str | os.PathLike[str] | None = "migrations") -> Local:
    """Starts with empty stores, and a new database to which the SQL files in `migrations` are applied."""
    local = Local()
    if migrations is not None:
        files = [path for path in Path(migrations).iterdir() if path.suffix == ".sql" and not path.name.endswith(".down.sql")]
        with contextlib.closing(local.session("default")) as session:
            for path in sorted(files, key=lambda path: [int(number) for number in re.findall(r"\d+", path.name)]):
                session.execute_script(path.read_text(encoding="utf-8"))
    use(local)
    return local


class Local:
    def __init__(self) -> None:
        # The published CloudEvents, with keys such as "type" and "data".
        self.events: list[dict[str, Any]] = []
        self._buckets: dict[str, LocalBucket] = {}
        self._outboxes: dict[str, Outbox] = {}
        self._directory = tempfile.TemporaryDirectory()

    def session(self, label: str) -> LocalSession:
        return LocalSession(Path(self._directory.name, f"{label}.db"), self._outboxes.setdefault(label, Outbox(label, self.events)))

    def bucket(self, name: str) -> LocalBucket:
        return self._buckets.setdefault(name, LocalBucket())

    def publish(self, sink: str | None, event: bytes) -> None:
        self.events.append(json.loads(event))


class LocalSession:
    def __init__(self, path: Path, outbox: Outbox) -> None:
        self._outbox = outbox
        self.connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        # As in the node.
        self.connection.execute("PRAGMA foreign_keys = ON")

    def execute(self, sql: str, parameters: Sequence[Value]) -> Rows:
        self._outbox.prepare(self.connection, sql)
        # Since Python 3.14, named parameters need a mapping.
        names = [name[1:] for name in analyze(sql).names]
        cursor = self.connection.execute(sql, dict(zip(names, parameters)) if names and len(names) == len(parameters) else parameters)
        rows = cursor.fetchall()
        self._outbox.collect(self.connection)
        return [column[0] for column in cursor.description or ()], rows

    def execute_script(self, script: str) -> None:
        self._outbox.prepare(self.connection, script)
        self.connection.executescript(script)
        self._outbox.collect(self.connection)

    def counters(self) -> tuple[int, int]:
        changes, row = self.connection.execute("SELECT changes(), last_insert_rowid()").fetchone()
        return changes, row

    def is_foreign(self) -> bool:
        return False

    def began(self, rollback: Callable[[], None]) -> None:
        """Threads can wait for each other, so nothing is reserved."""

    def ended(self) -> None:
        """See `began`."""

    def close(self) -> None:
        self.connection.close()


class LocalBucket:
    def __init__(self) -> None:
        self.values: dict[str, bytes] = {}

    def get(self, key: str) -> bytes | None:
        return self.values.get(key)

    def set(self, key: str, value: bytes) -> None:
        self.values[key] = value

    def delete(self, key: str) -> None:
        self.values.pop(key, None)

    def increment(self, key: str, amount: int) -> int:
        try:
            total = int(self.values.get(key, b"0")) + amount
        except ValueError:
            raise EustonError(f"the value of {key!r} is not a decimal integer") from None
        self.values[key] = b"%d" % total
        return total

    def page(self, cursor: str | None) -> tuple[list[str], str | None]:
        return sorted(self.values), None
