"""Opens a replicated database in place of each file that EUSTON_SQLITE_FILES lists."""

import contextlib
import importlib
import json
import os
import sqlite3
import sys
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from euston import _file, db

from .. import phase
from ..compat import storage

# SQLite refuses such a file, so nothing can write to it by another way, such as ATTACH.
PLACEHOLDER = "This file stands for a replicated database, and has none of its data. Copy that with `euston db export`.\n"
# The label for each real path.
LABELS: dict[str, str] = {}


def configure(setting: str, project: str = phase.PROJECT) -> None:
    try:
        files = json.loads(setting)
    except ValueError:
        files = None
    if not (isinstance(files, dict) and all(name and "\0" not in name and label and isinstance(label, str) for name, label in files.items())):
        sys.exit('error: EUSTON_SQLITE_FILES must map files to the labels of databases, as in {"db.sqlite3": "default"}')
    for name, label in files.items():
        LABELS[path := os.path.realpath(os.path.join(project, name))] = label
        with contextlib.suppress(OSError):
            os.makedirs(os.path.dirname(path), exist_ok=True)
        # Programs create their tables, and often drop them first, if the file is absent.
        if not os.path.exists(path) and has_tables(label):
            create_placeholder(path)


def has_tables(label: str) -> bool:
    with contextlib.closing(db.connect(label)) as connection:
        return bool(connection.execute("SELECT 1 FROM sqlite_master LIMIT 1").fetchone())


def create_placeholder(path: str) -> None:
    with contextlib.suppress(OSError), open(path, "x") as file:
        file.write(PLACEHOLDER)


def locate(database: Any) -> tuple[str, bool]:
    """The real path in an argument of `sqlite3.connect`, or an empty one, and whether it is only to be read."""
    name, options = os.fsdecode(database), {}
    if name.startswith("file:"):
        url = urlsplit(name)
        name, options = unquote(url.path), dict(parse_qsl(url.query))
    is_in_memory = name in ("", ":memory:") or options.get("mode") == "memory" or options.get("vfs") == "memdb"
    return "" if is_in_memory else os.path.realpath(name), options.get("mode") == "ro" or options.get("immutable") == "1"


def patch_sqlite3(module: Any) -> None:
    storage.patch_sqlite3(module)
    connect_locally = module.connect

    def connect(database: Any, *args: Any, **options: Any) -> sqlite3.Connection:
        path, is_read_only = locate(database) if LABELS else ("", False)
        if path not in LABELS:
            return connect_locally(database, *args, **options)  # type: ignore[no-any-return]
        create_placeholder(path)
        return _file.connect(LABELS[path], is_read_only, database, *args, **options)

    module.connect = module.dbapi2.connect = connect


def patch_django(module: Any) -> None:
    """Its backend computes dates in Python functions, which the node cannot call."""
    create = module.DatabaseWrapper.__init__

    def initialize(self: Any, *args: Any, **options: Any) -> None:
        create(self, *args, **options)
        if LABELS and type(self.ops) is module.DatabaseOperations and locate(self.settings_dict["NAME"] or "")[0] in LABELS:
            self.ops = importlib.import_module("euston.django.operations").DatabaseOperations(self)
            self.features.supports_json_field = True

    module.DatabaseWrapper.__init__ = initialize


PATCHES = {"sqlite3": patch_sqlite3, "django.db.backends.sqlite3.base": patch_django}
