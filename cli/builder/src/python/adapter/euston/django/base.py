"""Django's SQLite backend on the replicated database. It ignores NAME."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db.backends.sqlite3 import base, features

from .. import db
from .operations import DatabaseOperations

# SQLite's defaults, which the node keeps.
VARIABLES_MAX, COLUMNS_MAX = 32766, 2000
PLACEHOLDER = re.compile(r"%(?:(%)|s|\((\w+)\)s)")


def to_sqlite(query: str) -> str:
    """Translates the placeholders %s and %(name)s."""
    return PLACEHOLDER.sub(lambda found: found[1] or (f":{found[2]}" if found[2] else "?"), query)


class Cursor(db.Cursor):
    def execute(self, sql: str, parameters: Any = None) -> db.Cursor:
        return super().execute(sql) if parameters is None else super().execute(to_sqlite(sql), parameters)

    def executemany(self, sql: str, parameters: Any) -> db.Cursor:
        return super().executemany(to_sqlite(sql), parameters)


class Connection(db.Connection):
    def getlimit(self, category: int) -> int:
        return COLUMNS_MAX if category == base.Database.SQLITE_LIMIT_COLUMN else VARIABLES_MAX


class DatabaseFeatures(features.DatabaseFeatures):  # type: ignore[misc]
    # The base class finds out with a transaction.
    supports_json_field = True


class DatabaseWrapper(base.DatabaseWrapper):  # type: ignore[misc]
    features_class = DatabaseFeatures
    ops_class = DatabaseOperations

    def get_connection_params(self) -> dict[str, Any]:
        options = dict(self.settings_dict["OPTIONS"])
        self.transaction_mode = options.pop("transaction_mode", None)
        if unknown := options.keys() - {"init_command", "timeout"}:
            raise ImproperlyConfigured(f"euston.django does not support the OPTIONS {sorted(unknown)}")
        return options

    def get_new_connection(self, options: Mapping[str, Any]) -> Connection:
        connection = Connection("default", isolation_level=None)
        if "timeout" in options:
            connection.execute(f"PRAGMA busy_timeout = {int(options['timeout'] * 1000)}")
        connection.executescript(options.get("init_command", ""))
        return connection

    def create_cursor(self, name: str | None = None) -> Any:
        return self.connection.cursor(Cursor)

    def is_in_memory_db(self) -> bool:
        return False
