"""Implements `euston._backend.Backend` for a process."""

import asyncio
import contextlib
import http.client
import re
import sqlite3
import threading
import weakref
from collections.abc import Callable, Sequence
from time import monotonic
from typing import Any, TypeVar
from urllib.parse import urlsplit

from euston._backend import EustonError, Rows, Value
from euston._sql import analyze

from .. import stores
from ..phase import require_sandbox, warn
from .bindings import server
from .exchange import CURRENT, Exchange
from .nested import run_loop_until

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

    Its calls block all threads, so the node must never make one wait for a transaction of the same process.
    Such a call waits here instead, while other threads and the caller's event loop continue.
    """

    in_transaction: "weakref.WeakSet[Session]" = weakref.WeakSet()
    # It is held from the check for a transaction to the end of the statement, and notified when a transaction ends.
    turn = threading.Condition()

    def __init__(self, label: str) -> None:
        enter_trace()
        super().__init__(label)
        self.label = label
        self.is_read_only = False
        # Identifies its open transaction.
        self.transaction: object = None
        self.owner: Exchange | None = None
        self.rollback: weakref.WeakMethod[Callable[[], None]] | None = None

    def is_foreign(self) -> bool:
        return self.transaction is not None and self.owner is not CURRENT.get()

    def obstacle(self, sql: str) -> "Session | None":
        if self.transaction:
            return self if self.is_foreign() else None
        if self.is_read_only or not self.in_transaction or analyze(sql).verb in READS or SETTING.fullmatch(sql):
            return None
        # Without a loop or other threads, the transaction cannot end, and the node reports that as SQLite does.
        if not asyncio._get_running_loop() and threading.active_count() == 1:
            return None
        return next((other for other in self.in_transaction if other.label == self.label and not other.is_read_only), None)

    def wait_for_end(self, transaction: object, seconds: float) -> bool:
        if asyncio._get_running_loop():
            return run_loop_until(lambda: self.transaction is not transaction, seconds, self.owner)
        with self.turn:
            return self.turn.wait_for(lambda: self.transaction is not transaction, seconds)

    def execute(self, sql: str, parameters: Sequence[Value]) -> Rows:
        deadline = monotonic() + LOCK_SECONDS
        while True:
            with self.turn:
                if not (other := self.obstacle(sql)):
                    return self.execute_now(sql, parameters)
                transaction = other.transaction
            if not other.wait_for_end(transaction, deadline - monotonic()):
                raise sqlite3.OperationalError("database is locked: another request or connection of this process has a transaction")

    def execute_now(self, sql: str, parameters: Sequence[Value]) -> Rows:
        enter_trace()
        rows = super().execute(sql, parameters)
        if found := QUERY_ONLY.match(sql):
            self.is_read_only = found[1].lower() in ("1", "on", "true", "yes")
        # Another thread may run before the driver calls `began`.
        if not self.transaction and analyze(sql).verb in ("BEGIN", "SAVEPOINT"):
            self.transaction, self.owner = object(), CURRENT.get()
            self.in_transaction.add(self)
        return rows

    def began(self, rollback: Callable[[], None]) -> None:
        self.rollback = weakref.WeakMethod(rollback)
        if self.owner:
            self.owner.transactions += (self.abandon,)
            if self.owner.has_ended and self.owner.loop:
                self.owner.loop.call_soon_threadsafe(self.abandon)

    def abandon(self, _task: object = None) -> None:
        """Rolls back once the request has ended, and so have the tasks and the work for thread pools that it has started."""
        owner = self.owner
        if owner is None or not owner.has_ended or owner.jobs or self.is_foreign():
            return
        if owner.loop and owner.loop is not asyncio._get_running_loop():
            owner.loop.call_soon_threadsafe(self.abandon)
            return
        tasks: set[Any] = asyncio.all_tasks() - {asyncio.current_task()} if owner.loop else set()
        if task := next((task for task in tasks if task.get_context().get(CURRENT) is owner), None):
            task.remove_done_callback(self.abandon)
            task.add_done_callback(self.abandon)
        elif self.rollback and (rollback := self.rollback()):
            warn("a request ended in a transaction, which is rolled back; call commit() to keep its changes")
            rollback()

    def ended(self) -> None:
        with self.turn:
            if self.owner:
                self.owner.transactions = tuple(other for other in self.owner.transactions if other != self.abandon)
            self.owner = self.rollback = self.transaction = None
            self.in_transaction.discard(self)
            self.turn.notify_all()

    def close(self) -> None:
        with self.turn:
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
