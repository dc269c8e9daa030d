"""With EUSTON_SQLITE_WAL, a deferred transaction of the replicated database reads a snapshot until its first write, as in WAL mode."""

import re
import sys
from collections.abc import Sequence

import euston._backend
from euston._backend import Rows, Value
from euston._sql import analyze

from .services import QUERY_ONLY, READS, SETTING, ProcessBackend, Session

LOCKING = re.compile(r"\b(IMMEDIATE|EXCLUSIVE)\b", re.IGNORECASE)
ENDS = ("COMMIT", "END", "ROLLBACK")


def may_write(sql: str) -> bool:
    verb = analyze(sql).verb
    if verb == "PRAGMA":
        return "=" in sql and not SETTING.fullmatch(sql)
    return verb not in (*READS, *ENDS, "BEGIN", "SAVEPOINT", "RELEASE")


class SnapshotSession(Session):
    # The session, and not the program, has set `query_only`.
    has_snapshot = False

    def begins_snapshot(self, sql: str) -> bool:
        return analyze(sql).verb == "BEGIN" and not LOCKING.search(sql)

    def obstacle(self, sql: str) -> Session | None:
        if not self.transaction and self.begins_snapshot(sql):
            return None
        return super().obstacle(sql) or (self.other_writer() if self.has_snapshot and may_write(sql) else None)

    def execute_now(self, sql: str, parameters: Sequence[Value], is_deferred: bool = False) -> Rows:
        if QUERY_ONLY.match(sql):
            self.has_snapshot = False
        elif self.has_snapshot and may_write(sql):
            self.set_snapshot(False)
        # Only the statement that begins a transaction finds none that the driver has reported.
        elif self.begins_snapshot(sql) and not (self.is_read_only or self.rollback):
            self.set_snapshot(True)
        rows = super().execute_now(sql, parameters, is_deferred)
        if self.has_snapshot and (statement := analyze(sql)).verb in ENDS and statement.savepoint is None:
            self.set_snapshot(False)
        return rows

    def set_snapshot(self, is_on: bool) -> None:
        try:
            super().execute_now(f"PRAGMA query_only = {int(is_on)}", ())
        finally:
            # The pragma applies even if the wait for the writer's turn fails.
            self.has_snapshot = self.is_read_only = is_on


class SnapshotBackend(ProcessBackend):
    def session(self, label: str) -> Session:
        return SnapshotSession(label)


def configure(setting: str) -> None:
    if setting not in ("true", "false"):
        sys.exit("error: EUSTON_SQLITE_WAL must be true or false")
    if setting == "true":
        euston._backend.use(SnapshotBackend())
