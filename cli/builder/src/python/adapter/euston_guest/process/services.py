"""Implements `euston._backend.Backend` for a process."""

import asyncio
import contextlib
import gc
import http.client
import itertools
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
from .bindings import readiness, server
from .exchange import CURRENT, Exchange
from .native import NATIVE, STATEMENTS
from .nested import run_loop_until

T = TypeVar("T")

# As long as a transaction waits for another one in the node.
LOCK_SECONDS = 10
PUBLISH_SECONDS = 30
# The node's limit for a container, and how long it waits for a free connection.
CONNECTIONS_MAX, OPEN_SECONDS = 64, 30
NUMBERS = itertools.count()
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

    A call that would wait for a transaction of the same process waits here, so that the caller's event loop can continue it.
    Calls block all threads, except for those that may wait for another process's transaction.
    """

    in_transaction: "weakref.WeakSet[Session]" = weakref.WeakSet()
    opened: "weakref.WeakSet[Session]" = weakref.WeakSet()
    # It is held from the check for an obstacle to the call of the node, and notified when an obstacle ends.
    turn = threading.Condition()

    def __init__(self, label: str) -> None:
        if len(self.opened) >= CONNECTIONS_MAX:
            gc.collect()
        with self.turn:
            # The node's own wait would block the threads that can close one.
            if not self.turn.wait_for(lambda: len(self.opened) < CONNECTIONS_MAX, OPEN_SECONDS):
                raise sqlite3.OperationalError(f"too many database connections are open; a container has {CONNECTIONS_MAX}")
            enter_trace()
            super().__init__(label)
            self.opened.add(self)
        self.label = label
        self.is_read_only = self.is_pending = False
        # Identifies its open transaction.
        self.transaction: object = None
        self.owner: Exchange | None = None
        self.rollback: weakref.WeakMethod[Callable[[], None]] | None = None

    def is_foreign(self) -> bool:
        # The caller has seen a transaction. If there is none now, another thread has ended it since.
        return self.transaction is None or self.owner is not CURRENT.get()

    def obstacle(self, sql: str) -> "Session | None":
        if self.transaction:
            return self if self.is_foreign() or self.is_pending else None
        if self.is_read_only or not self.in_transaction or analyze(sql).verb in READS or SETTING.fullmatch(sql):
            return None
        return self.other_writer()

    def other_writer(self) -> "Session | None":
        # Without a loop or other threads, the transaction cannot end, and the node reports that as SQLite does.
        if not asyncio._get_running_loop() and threading.active_count() == 1:
            return None
        return next((other for other in self.in_transaction if other.label == self.label and not other.is_read_only), None)

    def wait_for_change(self, state: object, seconds: float) -> bool:
        def has_changed() -> bool:
            return (self.transaction, self.is_pending) != state

        if asyncio._get_running_loop():
            return run_loop_until(has_changed, seconds, self.owner)
        with self.turn:
            return self.turn.wait_for(has_changed, seconds)

    def execute(self, sql: str, parameters: Sequence[Value]) -> Rows:
        deadline, verb = monotonic() + LOCK_SECONDS, analyze(sql).verb
        while True:
            with self.turn:
                if not (other := self.obstacle(sql)):
                    if self.transaction or verb in READS or SETTING.fullmatch(sql):
                        return self.execute_now(sql, parameters)
                    # Other statements must wait here from now on, also while this one waits for another process.
                    self.transaction, self.owner = object(), CURRENT.get()
                    self.is_pending = is_deferred = threading.active_count() > 1
                    self.in_transaction.add(self)
                    break
                state = other.transaction, other.is_pending
            if not other.wait_for_change(state, deadline - monotonic()):
                raise sqlite3.OperationalError("database is locked: another request or connection of this process has a transaction")
        has_begun = False
        try:
            rows = self.execute_now(sql, parameters, is_deferred)
            has_begun = verb in ("BEGIN", "SAVEPOINT")
            return rows
        finally:
            with self.turn:
                self.is_pending = False
                self.turn.notify_all()
                if not has_begun:
                    self.ended()

    def execute_now(self, sql: str, parameters: Sequence[Value], is_deferred: bool = False) -> Rows:
        enter_trace()
        rows = self.execute_deferred(sql, parameters) if is_deferred else super().execute(sql, parameters)
        if found := QUERY_ONLY.match(sql):
            self.is_read_only = found[1].lower() in ("1", "on", "true", "yes")
        return rows

    def execute_deferred(self, sql: str, parameters: Sequence[Value]) -> Rows:
        """Lets other threads run while the statement waits for its turn."""
        token, interruption = STATEMENTS[next(NUMBERS) % len(STATEMENTS)], None
        try:
            values = stores.convert(parameters)
            with self.turn:
                readiness.defer_next_statement(token)
                rows = self.attempt(sql, values)
            while rows is None:
                try:
                    NATIVE.wait_for_token(token)
                except BaseException as error:
                    # The next statement of this connection would get the result of this one.
                    interruption = error
                with self.turn:
                    rows = self.attempt("", [])
            return rows
        finally:
            NATIVE.drop_token(token)
            if interruption:
                raise interruption

    def attempt(self, sql: str, values: list[Any]) -> Rows | None:
        try:
            return self.execute_converted(sql, values)
        except sqlite3.OperationalError as error:
            if str(error) != "pending":
                raise
        return None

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
            self.opened.discard(self)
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
