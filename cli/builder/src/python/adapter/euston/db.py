"""A DB-API 2.0 driver (PEP 249) for the replicated SQLite database.

It follows `sqlite3`, whose exceptions, adapters and `Row` it shares: a write begins a transaction unless
`isolation_level` is None, and `with connection:` commits or rolls back. SQLite runs in the node, so SQL
cannot call Python functions.
"""

from __future__ import annotations

import contextlib
import datetime
import functools
import itertools
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from sqlite3 import (
    Binary,
    DatabaseError,
    DataError,
    Error,
    IntegrityError,
    InterfaceError,
    InternalError,
    NotSupportedError,
    OperationalError,
    ProgrammingError,
    Row,
    Warning,
    sqlite_version,
    sqlite_version_info,
)
from typing import Any, Union

from ._backend import Rows, Session, Value, current, integer, text
from ._sql import WRITES, Statement, analyze, quote, split

__all__ = [
    "Binary",
    "Connection",
    "Cursor",
    "DataError",
    "DatabaseError",
    "Error",
    "IntegrityError",
    "InterfaceError",
    "InternalError",
    "NotSupportedError",
    "OperationalError",
    "ProgrammingError",
    "Row",
    "Warning",
    "apilevel",
    "connect",
    "paramstyle",
    "sqlite_version",
    "sqlite_version_info",
    "threadsafety",
]

apilevel, threadsafety, paramstyle = "2.0", 1, "qmark"
Date, Time, Timestamp = datetime.date, datetime.time, datetime.datetime

Parameters = Union[Sequence[Any], Mapping[str, Any]]
Description = tuple[tuple[str, None, None, None, None, None, None], ...]


def connect(database: str = "default", *, isolation_level: str | None = "") -> Connection:
    """Opens the database at the first statement, so a module may call this at its top level."""
    return Connection(database, isolation_level)


class Connection:
    def __init__(self, database: str, isolation_level: str | None) -> None:
        self._session: Session | None = None
        self._database = text(database, "a database's name")
        self._isolation_level = checked_level(isolation_level)
        self._is_closed = False
        # The open savepoints. None stands for BEGIN.
        self._levels: list[str | None] = []
        self.row_factory: Callable[[Any, Any], Any] | None = None

    @property
    def in_transaction(self) -> bool:
        return bool(self._levels) and not self._open().is_foreign()

    @property
    def isolation_level(self) -> str | None:
        return self._isolation_level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        if level is None:
            self.commit()
        self._isolation_level = checked_level(level)

    def cursor(self, factory: type[Cursor] | None = None) -> Cursor:
        return (factory or Cursor)(self)

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Parameters]) -> Cursor:
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str) -> Cursor:
        return self.cursor().executescript(script)

    def commit(self) -> None:
        if self.in_transaction:
            self._run("COMMIT")

    def rollback(self) -> None:
        self._roll_back()

    def _roll_back(self) -> None:
        if self.in_transaction:
            self._run("ROLLBACK")

    def close(self) -> None:
        """Rolls back an open transaction."""
        session, self._session, self._levels, self._is_closed = self._session, None, [], True
        if session:
            session.close()

    __del__ = close

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_error: object) -> None:
        try:
            if kind is None:
                self.commit()
        finally:
            self.rollback()

    def _open(self) -> Session:
        if self._is_closed:
            raise ProgrammingError("the connection is closed")
        if self._session is None:
            session = current().session(self._database)
            # Another thread may have opened one meanwhile.
            self._session = self._session or session
        return self._session

    def _prepare(self, statement: Statement) -> None:
        if statement.verb in WRITES and self.isolation_level is not None and not self.in_transaction:
            self._run(f"BEGIN {self.isolation_level}")

    def _prepare_script(self) -> None:
        self.commit()

    def _run(self, sql: str, values: Sequence[Value] = ()) -> Rows:
        """Runs one statement, and follows its effect on the transaction."""
        session, statement = self._open(), analyze(sql)
        try:
            rows = session.execute(sql, values)
        except (IntegrityError, OperationalError) as error:
            if self._levels and statement.verb == "ROLLBACK" and statement.savepoint is None:
                # Closing the session ends the transaction, if the error has not.
                self._session, self._levels = None, []
                session.close()
                return [], []
            # Repeating a failed commit must not succeed if the node has lost the transaction.
            if statement.verb in ("COMMIT", "END") and "no transaction is active" not in str(error):
                raise
            # ON CONFLICT ROLLBACK, a trigger or a full database may have ended the transaction. Only then can another begin.
            if self.in_transaction:
                with contextlib.suppress(OperationalError):
                    session.execute("BEGIN", ())
                    session.execute("ROLLBACK", ())
                    self._set_levels([])
            raise
        # Outside a transaction, another thread may have begun one since.
        if statement.verb in ("BEGIN", "SAVEPOINT") or self.in_transaction:
            self._set_levels(levels_after(self._levels, statement))
        return rows

    def _set_levels(self, levels: list[str | None]) -> None:
        before, self._levels = self._levels, levels
        if levels and not before:
            self._open().began(self._roll_back)
        elif before and not levels:
            self._open().ended()


def checked_level(level: str | None) -> str | None:
    if level is not None and text(level, "isolation_level").upper() not in ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE"):
        raise ValueError("isolation_level string must be '', 'DEFERRED', 'IMMEDIATE', or 'EXCLUSIVE'")
    return level and level.upper()


def levels_after(levels: list[str | None], statement: Statement) -> list[str | None]:
    if statement.verb in ("BEGIN", "SAVEPOINT"):
        return [*levels, statement.savepoint]
    if statement.savepoint is not None and statement.savepoint in levels:
        latest = len(levels) - 1 - levels[::-1].index(statement.savepoint)
        return levels[: latest + (statement.verb == "ROLLBACK")]
    return [] if statement.verb in ("COMMIT", "END", "ROLLBACK") and statement.savepoint is None else levels


class Cursor:
    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.row_factory = connection.row_factory
        self.description: Description | None = None
        self.rowcount = -1
        self.lastrowid: int | None = None
        self.arraysize = 1
        self._columns: tuple[str, ...] = ()
        self._rows: Iterator[Any] = iter(())

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        self._execute(sql, parameters)
        return self

    def executemany(self, sql: str, parameters: Iterable[Parameters]) -> Cursor:
        self.description, self._rows = None, iter(())
        self.rowcount = sum(max(self._execute(sql, one), 0) for one in parameters)
        return self

    def executescript(self, script: str) -> Cursor:
        """Commits first, and begins no transaction of its own."""
        self.connection._prepare_script()
        for sql in split(text(script, "a script")):
            self.connection._run(sql)
        return self

    def _execute(self, sql: str, parameters: Parameters) -> int:
        connection, sql = self.connection, text(sql, "a statement")
        statement = analyze(sql)
        values = bind(statement, parameters)
        self.description, self.rowcount, self._rows = None, -1, iter(())
        connection._prepare(statement)
        columns, rows = connection._run(sql, values)
        if statement.verb in WRITES:
            self.rowcount, self.lastrowid = connection._open().counters()
        self.description = tuple((name, None, None, None, None, None, None) for name in columns) or None
        self._columns, self._rows = tuple(columns), iter(rows)
        return self.rowcount

    def _remaining(self) -> Iterator[Any]:
        """The row factory may change between two fetches."""
        if not (self.row_factory and self.description):
            return self._rows
        cursor = describing_cursor(self._columns) if self.row_factory is Row else self._for_factory()
        return map(functools.partial(self.row_factory, cursor), self._rows)

    def _for_factory(self) -> Cursor:
        return self

    def fetchone(self) -> Any:
        return next(self._remaining(), None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return list(itertools.islice(self._remaining(), self.arraysize if size is None else size))

    def fetchall(self) -> list[Any]:
        return list(self._remaining())

    def __iter__(self) -> Cursor:
        return self

    def __next__(self) -> Any:
        return next(self._remaining())

    def close(self) -> None:
        self._rows = iter(())

    def setinputsizes(self, sizes: object) -> None:
        """PEP 249 lets a driver ignore this."""

    def setoutputsize(self, size: object, column: object = None) -> None:
        """PEP 249 lets a driver ignore this."""


@functools.lru_cache(maxsize=64)
def describing_cursor(columns: tuple[str, ...]) -> sqlite3.Cursor:
    """`Row` takes its names only from a cursor of `sqlite3`."""
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        return connection.execute(describing_query(columns))


def describing_query(columns: Iterable[str]) -> str:
    return f"SELECT {', '.join(f'NULL AS {quote(name)}' for name in columns)} WHERE 0"


def bind(statement: Statement, parameters: Parameters) -> list[Value]:
    if isinstance(parameters, Mapping):
        try:
            parameters = [parameters[name[1:]] for name in statement.names]
        except KeyError as error:
            raise ProgrammingError(f"the parameter {error} has no value") from None
    return [adapt(value) for value in itertools.islice(parameters, len(parameters) if hasattr(parameters, "__len__") else None)]


def adapt(value: Any) -> Value:
    if value is None:
        return None
    value = sqlite3.adapt(value, sqlite3.PrepareProtocol, value)
    if isinstance(value, int):
        return integer(value)
    if isinstance(value, float):
        return float(value)
    if isinstance(value, str):
        return text(value, "a parameter")
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if value is None:
        return None
    raise ProgrammingError(f"a parameter of type {type(value).__name__} is not supported")
