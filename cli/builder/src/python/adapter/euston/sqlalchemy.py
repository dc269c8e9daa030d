"""A dialect for SQLAlchemy: `create_engine("sqlite+euston://")`. Outside a sandbox, import this module first."""

from __future__ import annotations

from typing import Any

from sqlalchemy import URL, QueuePool
from sqlalchemy.dialects import registry
from sqlalchemy.dialects.sqlite.pysqlite import SQLiteDialect_pysqlite
from sqlalchemy.exc import ArgumentError

from . import db


class Dialect(SQLiteDialect_pysqlite):
    driver = "euston"
    supports_statement_cache = True

    @classmethod
    def import_dbapi(cls) -> Any:
        return db

    @classmethod
    def get_pool_class(cls, url: URL) -> type[QueuePool]:
        return QueuePool

    def create_connect_args(self, url: URL) -> Any:
        if url.host or url.query:
            raise ArgumentError('the URL of the replicated database is "sqlite+euston://"')
        return [url.database or "default"], {}

    def connect(self, *args: Any, **options: Any) -> Any:
        # Applications that were written for a file pass this, and it has no meaning here.
        options.pop("check_same_thread", None)
        return db.connect(*args, **options)

    def on_connect(self) -> Any:
        """The base class registers Python functions, which the node's SQLite cannot call."""
        return None

    def is_disconnect(self, e: Exception, connection: Any, cursor: Any) -> bool:
        return "the connection is closed" in str(e)


registry.register("sqlite.euston", __name__, "Dialect")
