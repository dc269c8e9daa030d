"""The node's databases, key-value stores and mounts, in both modes."""

import sqlite3
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

from componentize_py_types import Err

from euston._backend import EustonError, Rows, Value

from . import IS_PROCESS
from .phase import require_sandbox

if TYPE_CHECKING or not IS_PROCESS:
    from spin_sdk.wit.imports import spin_sqlite_sqlite_3_1_0 as sqlite
    from spin_sdk.wit.imports import wasi_filesystem_preopens_0_2_6 as preopens
    from spin_sdk.wit.imports import wasi_keyvalue_atomics_0_2_0_draft2 as atomics
    from spin_sdk.wit.imports import wasi_keyvalue_store_0_2_0_draft2 as store
else:
    from euston_wit.imports import spin_sqlite_sqlite_3_0_0 as sqlite
    from euston_wit.imports import wasi_filesystem_preopens_0_2_6 as preopens
    from euston_wit.imports import wasi_keyvalue_atomics_0_2_0_draft2 as atomics
    from euston_wit.imports import wasi_keyvalue_store_0_2_0_draft2 as store

T = TypeVar("T")

# As a frozen dataclass, it would break code that edits a chain of exceptions, such as unittest.
Err.__setattr__ = Exception.__setattr__

VALUES: dict[type, Callable[[Any], Any]] = {
    int: sqlite.Value_Integer,
    float: sqlite.Value_Real,
    str: sqlite.Value_Text,
    bytes: sqlite.Value_Blob,
    type(None): lambda _: sqlite.Value_Null(),
}
SQLITE_ERRORS: dict[type, str] = {
    sqlite.Error_NoSuchDatabase: 'no such database; a project has "default" and the labels of sqlite-files',
    sqlite.Error_AccessDenied: 'no such database, or the pod may not use it; a project has "default" and the labels of sqlite-files',
    sqlite.Error_InvalidConnection: "the connection is closed",
    sqlite.Error_DatabaseFull: "database or disk is full",
}


def database_error(error: Any) -> sqlite3.Error:
    """The host reports only SQLite's message."""
    # The bindings' frame and the error refer to each other, which would keep a closed connection open until a collection.
    error.__traceback__ = None
    message = SQLITE_ERRORS.get(type(error.value)) or str(error.value.value)
    if "constraint failed" in message or "datatype mismatch" in message:
        return sqlite3.IntegrityError(message)
    return sqlite3.OperationalError(message)


def convert(parameters: Sequence[Value]) -> list[Any]:
    return [VALUES[type(value)](value) for value in parameters]


class Database:
    def __init__(self, label: str) -> None:
        require_sandbox("opens the database")
        try:
            self.connection = sqlite.Connection.open(label)
        except Err as error:
            raise database_error(error) from None

    def execute(self, sql: str, parameters: Sequence[Value]) -> Rows:
        return self.execute_converted(sql, convert(parameters))

    def execute_converted(self, sql: str, values: list[Any]) -> Rows:
        try:
            result = self.connection.execute(sql, values)
        except Err as error:
            raise database_error(error) from None
        return result.columns, [tuple([getattr(value, "value", None) for value in row.values]) for row in result.rows]

    def counters(self) -> tuple[int, int]:
        return self.connection.changes(), self.connection.last_insert_rowid()


class Bucket:
    def __init__(self, name: str) -> None:
        require_sandbox("opens a key-value store")
        self.name = name
        self.bucket = self.call(store.open, name)

    def call(self, function: Callable[..., T], *args: object) -> T:
        try:
            return function(*args)
        except Err as error:
            reason = getattr(error.value, "value", "it does not exist, or the pod may not open it")
            raise EustonError(f"cannot use the key-value store {self.name!r}: {reason}") from None

    def get(self, key: str) -> bytes | None:
        return self.call(self.bucket.get, key)

    def set(self, key: str, value: bytes) -> None:
        self.call(self.bucket.set, key, value)

    def delete(self, key: str) -> None:
        self.call(self.bucket.delete, key)

    def increment(self, key: str, amount: int) -> int:
        return self.call(atomics.increment, self.bucket, key, amount)

    def page(self, cursor: str | None) -> tuple[list[str], str | None]:
        page = self.call(self.bucket.list_keys, cursor)
        return page.keys, page.cursor


def mounts() -> list[str]:
    return [path for _, path in preopens.get_directories()]
