"""Offers the replicated database to SQLAlchemy, and warns of SQLite files that do not last."""

import os
import re
from typing import Any
from urllib.parse import unquote, urlsplit

from .. import IS_PROCESS, phase
from ..stores import mounts
from . import sqlite_vfs

WRITE = re.compile(r"\s*(INSERT|UPDATE|DELETE|REPLACE|CREATE|ALTER|DROP)\b", re.IGNORECASE)
DRIVERS = 'euston.db.connect(), "sqlite+euston://" in SQLAlchemy, or the ENGINE "euston.django"'
ADVICE = "list the file in sqlite-files, under [stores] in euston.toml" if IS_PROCESS else DRIVERS


def file_of(database: Any) -> str | None:
    """The absolute path in an argument of `sqlite3.connect`, unless the database is in memory or read-only."""
    name = os.fsdecode(database)
    if name.startswith("file:"):
        if re.search(r"[?&](mode=(memory|ro\b)|immutable=1)", name):
            return None
        name = unquote(urlsplit(name).path)
    return None if name in ("", ":memory:") else os.path.abspath(name)


def warn_of_file(database: Any) -> None:
    path = file_of(database)
    if phase.is_build:
        # Volumes are unknown so far, but hardly ever within the project.
        is_lost = path is not None and path.startswith((phase.PROJECT, "/tmp/"))
    else:
        is_lost = path is not None and not any(path.startswith(f"{mount}/") for mount in mounts() if mount != "/tmp")
    if is_lost:
        phase.warn(
            f"what the application writes to the SQLite file {path} is lost with the next deployment or restart, and when it "
            f"scales to zero. Use the replicated database: {ADVICE}"
        )


def patch_sqlite3(module: Any) -> None:
    sqlite_vfs.install(module)
    connect = module.connect

    def connect_and_watch(database: Any, *args: Any, **options: Any) -> Any:
        if phase.is_build and os.fsdecode(database) not in ("", ":memory:") and "mode=memory" not in os.fsdecode(database):
            warn_of_file(database)
            phase.require_sandbox("opens a SQLite file")
        connection = connect(database, *args, **options)
        has_written = False

        def watch(statement: str) -> None:
            nonlocal has_written
            if not has_written and WRITE.match(statement):
                has_written = True
                warn_of_file(database)

        if file_of(database):
            connection.set_trace_callback(watch)
        return connection

    module.connect = module.dbapi2.connect = connect_and_watch


def patch_dialects(module: Any) -> None:
    module.registry.register("sqlite.euston", "euston.sqlalchemy", "Dialect")


PATCHES = {"sqlite3": patch_sqlite3, "sqlalchemy.dialects": patch_dialects}
