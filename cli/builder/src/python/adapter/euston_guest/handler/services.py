"""Implements `euston._backend.Backend` for a handler."""

import asyncio
import sqlite3
import weakref
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import urlsplit

from euston._backend import EustonError, Rows, Value

from .loop import LOOP, REQUEST
from ..phase import require_sandbox, warn
from .client import Request, send_blocking
from ..stores import Bucket, Database

# As long as a transaction waits for another one.
RESERVATION_SECONDS = 10
PUBLISH_SECONDS = 30


class Session(Database):
    """A connection to the replicated database.

    Its calls block the sandbox. If one request awaited in a transaction while another one ran, that one
    would join the transaction or wait for it forever. So a transaction reserves the loop for its request.
    """

    in_transaction: "weakref.WeakSet[Session]" = weakref.WeakSet()

    def __init__(self, label: str) -> None:
        super().__init__(label)
        self.release: Callable[[], None] | None = None
        self.request: object = None
        self.abandon: weakref.WeakMethod[Callable[[], None]] | None = None
        self.task: asyncio.Task[Any] | None = None

    def execute(self, sql: str, parameters: Sequence[Value]) -> Rows:
        if self.release and self.request is not REQUEST.get():
            raise sqlite3.ProgrammingError("another request has a transaction on this connection")
        return super().execute(sql, parameters)

    def is_foreign(self) -> bool:
        return False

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
