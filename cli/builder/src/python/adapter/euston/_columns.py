"""The declared types of a result's columns, for `sqlite3.PARSE_DECLTYPES`.

The node reports only names. So the statement becomes a view on empty copies of its tables, in a local database.
"""

from __future__ import annotations

import contextlib
import json
import re
import sqlite3
from collections import defaultdict

from ._backend import Session
from ._sql import TOKEN, quote

COLUMNS = """
    SELECT m.name, c.name, c.type FROM (SELECT name, type FROM sqlite_master UNION ALL SELECT name, type FROM sqlite_temp_master) m, pragma_table_xinfo(m.name) c
    WHERE m.type IN ('table', 'view') AND m.name COLLATE NOCASE IN (SELECT value FROM json_each(?)) AND c.hidden != 1
"""
# It tells a declared type from one that SQLite has derived from an expression.
MARK = "declared_"


def as_query(sql: str) -> str:
    """A SELECT without parameters that has the statement's columns."""
    sql = TOKEN.sub(lambda token: " NULL " if token["parameter"] or token[0][0] == "?" else " " if token["comment"] else token[0], sql)
    tokens = list(TOKEN.finditer(sql))
    words = [token[0].upper() for token in tokens]
    if "RETURNING" in words:
        for at, word in enumerate(words[:-4]):
            if word in ("INTO", "UPDATE", "DELETE"):
                table = tokens[at + {"OR": 3, "FROM": 2}.get(words[at + 1], 1)][0]
                return f"SELECT {sql[tokens[words.index('RETURNING')].end() :].rstrip().rstrip(';')} FROM {table}"
    return sql


def declared_types(session: Session, sql: str, names: list[str]) -> list[str]:
    """For each column, the first word of its type, or an empty string."""
    words = {token[0].strip("\"'`[]") for token in TOKEN.finditer(sql)}
    tables: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for table, column, kind in session.execute(COLUMNS, [json.dumps(list(words))])[1]:
        tables[str(table)][str(column)] = re.split("[ (]", str(kind))[0]
    if not any(kind.upper() in sqlite3.converters for columns in tables.values() for kind in columns.values()):
        return [""] * len(names)
    with contextlib.closing(sqlite3.Connection(":memory:")) as local, contextlib.suppress(sqlite3.Error):
        for table, columns in tables.items():
            local.execute(f"CREATE TABLE {quote(table)} ({', '.join(f'{quote(name)} {quote(MARK + kind)}' for name, kind in columns.items())})")
        local.execute(f"CREATE VIEW euston_result AS {as_query(sql)}")
        return [row[2].partition(MARK)[2] for row in local.execute("PRAGMA table_info(euston_result)")]
    # The statement needs what only the node has, such as a full-text index.
    return [next((columns[name] for columns in tables.values() if name in columns), "") for name in names]
