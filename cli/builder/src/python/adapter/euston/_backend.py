"""The interface between this package and the node, or the stand-ins for tests."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Sequence
from typing import Protocol, Union

Value = Union[int, float, str, bytes, None]
Rows = tuple[list[str], list[tuple[Value, ...]]]


class EustonError(Exception):
    """A key-value store or the Broker has failed, or refused a call."""


class Session(Protocol):
    """A connection in autocommit mode. It raises the exceptions of `sqlite3`."""

    def execute(self, sql: str, parameters: Sequence[Value]) -> Rows: ...

    def counters(self) -> tuple[int, int]:
        """SQLite's changes() and last_insert_rowid()."""

    def is_foreign(self) -> bool:
        """Whether the open transaction is another request's, and `execute` would wait for its end."""

    def began(self, rollback: Callable[[], None]) -> None:
        """A transaction is open. The method `rollback` ends it."""

    def ended(self) -> None: ...

    def close(self) -> None: ...


class Bucket(Protocol):
    def get(self, key: str) -> bytes | None: ...

    def set(self, key: str, value: bytes) -> None: ...

    def delete(self, key: str) -> None: ...

    def increment(self, key: str, amount: int) -> int: ...

    def page(self, cursor: str | None) -> tuple[list[str], str | None]:
        """Some keys, and the cursor for the next ones."""


class Backend(Protocol):
    def session(self, label: str) -> Session: ...

    def bucket(self, name: str) -> Bucket: ...

    def publish(self, sink: str | None, event: bytes) -> None:
        """Posts a CloudEvent in JSON."""


_backend: Backend | None = None


def use(backend: Backend) -> None:
    global _backend
    _backend = backend


def current() -> Backend:
    backend: Backend = _backend or importlib.import_module("euston.testing").reset(migrations=None)
    return backend


def text(value: object, what: str) -> str:
    """Checks an argument for the host, whose bindings trap on a wrong type or a lone surrogate."""
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a str, not {type(value).__name__}")
    return value.encode().decode()


def integer(value: int) -> int:
    if not isinstance(value, int):
        raise TypeError(f"expected an int, not {type(value).__name__}")
    if not -(2**63) <= value < 2**63:
        raise OverflowError("the integer does not fit into 64 bits")
    return int(value)
