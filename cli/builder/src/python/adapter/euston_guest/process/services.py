"""Implements `euston._backend.Backend` for a process."""

import asyncio
import contextlib
import http.client
import re
import sqlite3
import weakref
from collections.abc import Callable, Sequence
from time import monotonic
from typing import Any, TypeVar
from urllib.parse import urlsplit

from euston._backend import EustonError, Rows, Value
from euston._sql import analyze

from ..host import stores
from ..phase import require_sandbox, warn
from .bindings import server
from .exchange import CURRENT, Exchange
from .inline import position, run_loop_until
from .scheduler import SCHEDULER, Cause, Job

T = TypeVar("T")

# As long as a transaction waits for another one in the node.
LOCK_SECONDS = 10
PUBLISH_SECONDS = 30
READS = ("SELECT", "VALUES", "EXPLAIN")
# These belong to one connection, so they need not wait for another one's transaction.
SETTING = re.compile(r"\s*PRAGMA\s+(foreign_keys|busy_timeout|query_only)\s*=\s*\w+[\s;]*", re.IGNORECASE)
QUERY_ONLY = re.compile(r"\s*PRAGMA\s+query_only\s*[=(]\W*(\w+)", re.IGNORECASE)


def enter_trace() -> None:
    require_sandbox("uses a store")
    exchange = CURRENT.get()
    server.enter(exchange.id if exchange else 0)


class Session(stores.Database):
    """A connection to the replicated database.

    Its calls block the process, so the node must never make one wait for a transaction of the same process.
    Such a call waits here instead, while the loop runs that transaction's request.
    """

    in_transaction: "weakref.WeakSet[Session]" = weakref.WeakSet()

    def __init__(self, label: str) -> None:
        enter_trace()
        super().__init__(label)
        self.label = label
        self.is_read_only = False
        self.job: Job | None = None
        self.owner: Exchange | None = None
        self.rollback: weakref.WeakMethod[Callable[[], None]] | None = None

    def is_foreign(self) -> bool:
        return self.rollback is not None and self.owner is not CURRENT.get()

    def obstacle(self, sql: str) -> "Session | None":
        if self.rollback:
            return self if self.is_foreign() else None
        if self.is_read_only or not self.in_transaction or analyze(sql).verb in READS or SETTING.fullmatch(sql) or not (position() or SCHEDULER.running):
            return None
        return next((other for other in self.in_transaction if other.label == self.label and not other.is_read_only), None)

    def wait_for_end(self, seconds: float) -> bool:
        transaction = self.rollback
        if position() is None:
            return bool(SCHEDULER.running) and SCHEDULER.wait(Cause.LOCK, lambda: self.rollback is not transaction, seconds)
        return run_loop_until(lambda: self.rollback is not transaction, seconds, self.owner)

    def execute(self, sql: str, parameters: Sequence[Value]) -> Rows:
        deadline = monotonic() + LOCK_SECONDS
        while other := self.obstacle(sql):
            if not other.wait_for_end(deadline - monotonic()):
                raise sqlite3.OperationalError("database is locked: another request or connection of this process has a transaction")
        enter_trace()
        rows = super().execute(sql, parameters)
        if found := QUERY_ONLY.match(sql):
            self.is_read_only = found[1].lower() in ("1", "on", "true", "yes")
        return rows

    def began(self, rollback: Callable[[], None]) -> None:
        self.owner, self.rollback = CURRENT.get(), weakref.WeakMethod(rollback)
        self.in_transaction.add(self)
        if not self.is_read_only:
            self.job = SCHEDULER.job
            self.job.held += 1
        if self.owner:
            self.owner.transactions += (self.abandon,)
            if self.owner.has_ended and (found := position()):
                found[0].call_soon(self.abandon)

    def abandon(self, _task: object = None) -> None:
        """Rolls back once the request and the tasks that it has started have ended."""
        found = position()
        if self.owner is None or not self.owner.has_ended or self.is_foreign():
            return
        tasks: set[Any] = asyncio.all_tasks(found[0]) - {found[1]} if found else set()
        if task := next((task for task in tasks if task.get_context().get(CURRENT) is self.owner), None):
            task.remove_done_callback(self.abandon)
            task.add_done_callback(self.abandon)
        elif self.rollback and (rollback := self.rollback()):
            warn("a request ended in a transaction, which is rolled back; call commit() to keep its changes")
            rollback()

    def ended(self) -> None:
        if self.owner:
            self.owner.transactions = tuple(other for other in self.owner.transactions if other != self.abandon)
        if self.job:
            self.job.held -= 1
        self.owner = self.rollback = self.job = None
        self.in_transaction.discard(self)

    def close(self) -> None:
        self.ended()
        # Its finalizer closes it, unless the garbage collector already has.
        del self.connection


class Bucket(stores.Bucket):
    def call(self, function: Callable[..., T], *args: object) -> T:
        enter_trace()
        return super().call(function, *args)


class ProcessBackend:
    def session(self, label: str) -> Session:
        return Session(label)

    def bucket(self, name: str) -> Bucket:
        return Bucket(name)

    def publish(self, sink: str | None, event: bytes) -> None:
        if not sink:
            raise EustonError("cannot publish an event without the variable K_SINK; add [events] to euston.toml")
        url = urlsplit(sink)
        connect = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
        try:
            with contextlib.closing(connect(url.netloc, timeout=PUBLISH_SECONDS)) as connection:
                connection.request("POST", url.path or "/", event, {"content-type": "application/cloudevents+json"})
                response = connection.getresponse()
                text = response.read(4096).decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            raise EustonError(f"cannot publish an event: {error}") from error
        if response.status >= 300:
            raise EustonError(f"cannot publish an event: the Broker responded {response.status}: {text.strip()}")
