"""The node's databases, key-value stores and mounts. Implements `euston._backend.Backend`."""

import asyncio
import sqlite3
import weakref
from collections.abc import Callable, Sequence
from typing import Any, TypeVar
from urllib.parse import urlsplit

from componentize_py_types import Err
from spin_sdk.wit.imports import spin_sqlite_sqlite_3_1_0 as sqlite
from spin_sdk.wit.imports import wasi_filesystem_preopens_0_2_6 as preopens
from spin_sdk.wit.imports import wasi_keyvalue_atomics_0_2_0_draft2 as atomics
from spin_sdk.wit.imports import wasi_keyvalue_store_0_2_0_draft2 as store

from euston._backend import EustonError, Rows, Value

from ..loop import LOOP, REQUEST
from ..phase import require_sandbox, warn
from .client import Request, send_blocking

T = TypeVar("T")

# As long as a transaction waits for another one.
RESERVATION_SECONDS = 10
PUBLISH_SECONDS = 30
VALUES: dict[type, Callable[[Any], Any]] = {
    int: sqlite.Value_Integer,
    float: sqlite.Value_Real,
    str: sqlite.Value_Text,
    bytes: sqlite.Value_Blob,
    type(None): lambda _: sqlite.Value_Null(),
}
SQLITE_ERRORS: dict[type, str] = {
    sqlite.Error_NoSuchDatabase: 'no such database; a project has only "default"',
    sqlite.Error_AccessDenied: 'no such database, or the pod may not use it; a project has only "default"',
    sqlite.Error_InvalidConnection: "the connection is closed",
    sqlite.Error_DatabaseFull: "database or disk is full",
}


def database_error(error: Any) -> sqlite3.Error:
    """The host reports only SQLite's message."""
    message = SQLITE_ERRORS.get(type(error.value)) or str(error.value.value)
    if "constraint failed" in message or "datatype mismatch" in message:
        return sqlite3.IntegrityError(message)
    return sqlite3.OperationalError(message)


class Session:
    """A connection to the replicated database.

    Its calls block the sandbox. If one request awaited in a transaction while another one ran, that one
    would join the transaction or wait for it forever. So a transaction reserves the loop for its request.
    """

    in_transaction: "weakref.WeakSet[Session]" = weakref.WeakSet()

    def __init__(self, label: str) -> None:
        require_sandbox("opens the database")
        self.release: Callable[[], None] | None = None
        self.request: object = None
        self.abandon: weakref.WeakMethod[Callable[[], None]] | None = None
        self.task: asyncio.Task[Any] | None = None
        try:
            self.connection = sqlite.Connection.open(label)
        except Err as error:
            raise database_error(error) from None

    def execute(self, sql: str, parameters: Sequence[Value]) -> Rows:
        if self.release and self.request is not REQUEST.get():
            raise sqlite3.ProgrammingError("another request has a transaction on this connection")
        try:
            result = self.connection.execute(sql, [VALUES[type(value)](value) for value in parameters])
        except Err as error:
            raise database_error(error) from None
        return result.columns, [tuple([getattr(value, "value", None) for value in row.values]) for row in result.rows]

    def counters(self) -> tuple[int, int]:
        return self.connection.changes(), self.connection.last_insert_rowid()

    def began(self, rollback: Callable[[], None]) -> None:
        self.request, self.abandon = REQUEST.get(), weakref.WeakMethod(rollback)
        self.task = asyncio.current_task() if asyncio.events._get_running_loop() else None
        self.release = LOOP.reserve(RESERVATION_SECONDS)
        self.in_transaction.add(self)

    def ended(self) -> None:
        if self.release:
            self.release()
        self.release = self.request = self.task = None
        self.in_transaction.discard(self)

    def close(self) -> None:
        self.ended()
        # Its finalizer closes it, unless the garbage collector already has.
        del self.connection


def end_request() -> None:
    """Rolls back what the current request left open, unless a task that it started is still at work."""
    for session in list(Session.in_transaction):
        is_left = session.task is None or session.task.done() or session.task is asyncio.current_task()
        if session.request is REQUEST.get() and is_left and session.abandon and (rollback := session.abandon()):
            warn("a request ended in a transaction, which is rolled back; call commit() to keep its changes")
            rollback()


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


class HostBackend:
    def session(self, label: str) -> Session:
        return Session(label)

    def bucket(self, name: str) -> Bucket:
        return Bucket(name)

    def publish(self, sink: str | None, event: bytes) -> None:
        require_sandbox("publishes an event")
        if not sink:
            raise EustonError("cannot publish an event without the variable K_SINK; add [events] to euston.toml")
        url = urlsplit(sink)
        headers = [(b"content-type", b"application/cloudevents+json"), (b"content-length", b"%d" % len(event))]
        request = Request("POST", url.scheme, url.netloc, url.path or "/", headers, PUBLISH_SECONDS, PUBLISH_SECONDS)
        try:
            status, _, body = send_blocking(request, [event])
            text = next(body, b"").decode(errors="replace")
        except OSError as error:
            raise EustonError(f"cannot publish an event: {error}") from error
        if status >= 300:
            raise EustonError(f"cannot publish an event: the Broker responded {status}: {text.strip()}")


def mounts() -> list[str]:
    return [path for _, path in preopens.get_directories()]
