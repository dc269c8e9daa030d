"""A stand-in for the node's table `euston_events`: a view that stores its inserts. A database gets it at its first use."""

from __future__ import annotations

import contextlib
import json
import re
import sqlite3
import threading
import uuid
from typing import Any

SCHEMA = [
    "CREATE TABLE IF NOT EXISTS _euston_outbox (id TEXT, type TEXT, data, source TEXT, broker TEXT, attributes TEXT)",
    "CREATE VIEW euston_events AS SELECT * FROM _euston_outbox WHERE 0",
    "CREATE TRIGGER _euston_update INSTEAD OF UPDATE ON euston_events BEGIN SELECT 1; END",
    "CREATE TRIGGER _euston_delete INSTEAD OF DELETE ON euston_events BEGIN SELECT 1; END",
    """CREATE TRIGGER _euston_insert INSTEAD OF INSERT ON euston_events BEGIN
        SELECT RAISE(ABORT, 'cannot insert into euston_events: the attribute type must not be empty') WHERE coalesce(new.type, '') = '';
        SELECT RAISE(ABORT, 'cannot insert into euston_events: attributes must be a JSON object')
            WHERE json_type(nullif(new.attributes, '')) NOT IN ('object', 'null');
        INSERT INTO _euston_outbox VALUES (new.id, new.type, new.data, new.source, new.broker, new.attributes);
    END""",
]
USE = re.compile(r"\beuston_events\b", re.IGNORECASE)
OWN_TABLE = re.compile(r"\b(TABLE|EXISTS|RENAME\s+TO)\W+euston_events\b", re.IGNORECASE)


class Outbox:
    """Appends the committed events of one database to `events`."""

    def __init__(self, label: str, events: list[dict[str, Any]]) -> None:
        self._source, self._events = f"/databases/local/{label}", events
        self._is_used, self._last = False, 0
        self._lock = threading.Lock()

    def prepare(self, connection: sqlite3.Connection, sql: str) -> None:
        if USE.search(sql) and not OWN_TABLE.search(sql) and not exists(connection, "euston_events"):
            self._is_used = True
            for statement in SCHEMA:
                connection.execute(statement)

    def collect(self, connection: sqlite3.Connection) -> None:
        if not self._is_used or connection.in_transaction or not exists(connection, "_euston_outbox"):
            return
        with self._lock:
            select = "SELECT rowid, * FROM _euston_outbox WHERE rowid > ? ORDER BY rowid"
            for row, id_, type_, data, source, _, attributes in connection.execute(select, [self._last]).fetchall():
                event = json.loads(attributes or "null") or {}
                event.update(specversion="1.0", id=id_ or str(uuid.uuid4()), source=source or self._source, type=type_)
                if data is not None:
                    with contextlib.suppress(ValueError):
                        data = json.loads(data) if isinstance(data, str) else data
                    event["data"] = data
                self._events.append(event)
                self._last = row


def exists(connection: sqlite3.Connection, table: str) -> bool:
    return bool(connection.execute("SELECT 1 FROM pragma_table_info(?)", [table]).fetchall())
