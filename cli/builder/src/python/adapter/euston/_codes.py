"""SQLite's extended result codes, derived from the messages that the node reports."""

from __future__ import annotations

import contextlib
import sqlite3

from ._backend import Session

UNIQUE = "UNIQUE constraint failed: "
# By the beginning of the message.
CODES = {
    UNIQUE: ("CONSTRAINT_UNIQUE", 2067),
    "NOT NULL constraint": ("CONSTRAINT_NOTNULL", 1299),
    "FOREIGN KEY constraint": ("CONSTRAINT_FOREIGNKEY", 787),
    "CHECK constraint": ("CONSTRAINT_CHECK", 275),
    "cannot store ": ("CONSTRAINT_DATATYPE", 3091),
    "database is locked": ("BUSY", 5),
    "attempt to write a readonly database": ("READONLY", 8),
    "interrupted": ("INTERRUPT", 9),
    "database or disk is full": ("FULL", 13),
    "string or blob too big": ("TOOBIG", 18),
    "datatype mismatch": ("MISMATCH", 20),
}


def is_primary_key(session: Session, columns: str) -> bool:
    table = columns.partition(".")[0]
    with contextlib.suppress(sqlite3.Error):
        _, rows = session.execute("SELECT name FROM pragma_table_info(?) WHERE pk > 0 ORDER BY pk", (table,))
        return columns == ", ".join(f"{table}.{name!s}" for (name,) in rows)
    return False


def add_code(error: sqlite3.Error, session: Session | None) -> None:
    message = str(error)
    name, code = next((found for start, found in CODES.items() if message.startswith(start)), ("ERROR", 1))
    if session and message.startswith(UNIQUE) and is_primary_key(session, message.removeprefix(UNIQUE)):
        name, code = "CONSTRAINT_PRIMARYKEY", 1555
    error.sqlite_errorname, error.sqlite_errorcode = f"SQLITE_{name}", code
