"""What `sqlite3.connect` returns for a file that stands for a replicated database.

The classes derive from those of `sqlite3`, so that `isinstance` and factories work.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import math
import re
import sqlite3
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NoReturn

from . import db
from ._backend import Rows, Session, Value
from ._codes import add_code
from ._columns import declared_types
from ._sql import Statement, analyze

# The node manages the log. Like SQLite, these report the mode that stays in effect.
LOG_PRAGMA = re.compile(r"\s*PRAGMA\s+(?:main\.)?(journal_mode|wal_autocheckpoint|wal_checkpoint)\b", re.IGNORECASE)
NOTHING_TO_CHECKPOINT = "SELECT 0 AS busy, 0 AS log, 0 AS checkpointed"
COLUMN_TYPE = re.compile(r"(.*?) ?\[([^\]]*)\]", re.DOTALL)
LEGACY_TRANSACTION_CONTROL = -1
TYPES_KEPT = 512
# By the database, the statement and its columns.
known_types: dict[tuple[str, ...], list[str]] = {}


def unsupported(name: str) -> Any:
    def refuse(*_args: object, **_options: object) -> NoReturn:
        raise sqlite3.NotSupportedError(f"the replicated database does not support {name}, because SQLite runs in the node")

    return refuse


@functools.lru_cache(maxsize=64)
def derive(factory: Any, own: type) -> Any:
    """Inserts `own` between a subclass and its base in `sqlite3`."""
    if not (isinstance(factory, type) and issubclass(factory, own.__bases__[-1])):
        raise TypeError(f"for the replicated database, a factory must be a subclass of sqlite3.{own.__name__}")
    if issubclass(factory, own):
        return factory
    return own if issubclass(own, factory) else type(factory.__name__, (factory, own), {})


@functools.cache
def local_connection() -> sqlite3.Connection:
    """For the base class of cursors. It refuses tables, in case a subclass calls that class by name."""
    connection = sqlite3.Connection(":memory:", check_same_thread=False)
    connection.set_authorizer(lambda action, *_: sqlite3.SQLITE_OK if action == sqlite3.SQLITE_SELECT else sqlite3.SQLITE_DENY)
    return connection


class Cursor(db.Cursor, sqlite3.Cursor):  # type: ignore[misc]
    # These hide the read-only attributes of the base class.
    connection = description = rowcount = lastrowid = None  # type: ignore[assignment]
    _is_closed = False
    _base_columns: tuple[str, ...] = ()

    def __new__(cls, connection: Connection, *_args: object) -> Cursor:
        """The __init__ of a factory may bypass this class's."""
        self = super().__new__(cls)
        Cursor.__init__(self, connection)
        return self

    def __init__(self, connection: Connection) -> None:
        sqlite3.Cursor.__init__(self, local_connection())
        super().__init__(connection)

    def close(self) -> None:
        self._is_closed = True
        self._rows = iter(self._check, None)

    def _check(self) -> None:
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed cursor.")

    def _execute(self, sql: str, parameters: db.Parameters) -> int:
        self._check()
        return super()._execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[db.Parameters]) -> Cursor:  # type: ignore[override]
        before = self.lastrowid
        try:
            super().executemany(sql, parameters)
        finally:
            self.lastrowid = before
        return self

    def _for_factory(self) -> Cursor:
        """A factory may call `sqlite3.Row`, which takes the names from the base class."""
        if self._base_columns != self._columns:
            sqlite3.Cursor.execute(self, db.describing_query(self._columns))
            self._base_columns = self._columns
        return self


class Connection(db.Connection, sqlite3.Connection):  # type: ignore[misc]
    # `connect` sets these before a factory's __init__ runs.
    _label: str
    _is_read_only: bool
    _session = None
    _trace: Callable[[str], object] | None = None
    Error, Warning, DatabaseError, DataError, IntegrityError = db.Error, db.Warning, db.DatabaseError, db.DataError, db.IntegrityError
    InterfaceError, InternalError, NotSupportedError = db.InterfaceError, db.InternalError, db.NotSupportedError
    OperationalError, ProgrammingError = db.OperationalError, db.ProgrammingError

    def __init__(
        self,
        database: object,
        timeout: float = 5.0,
        detect_types: int = 0,
        isolation_level: str | None = "",
        check_same_thread: bool = True,
        factory: object = None,
        cached_statements: int = 128,
        uri: bool = False,
        *,
        autocommit: int = LEGACY_TRANSACTION_CONTROL,
    ) -> None:
        sqlite3.Connection.__init__(self, ":memory:", check_same_thread=False)
        sqlite3.Connection.close(self)
        super().__init__(self._label, isolation_level)
        self._timeout, self._detect_types, self.text_factory = timeout, detect_types, str
        # The names of the functions and collations that are written in Python.
        self._callbacks: set[str] = set()
        self.autocommit = autocommit

    @property
    def autocommit(self) -> int:
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: int) -> None:
        if not isinstance(value, bool) and value != LEGACY_TRANSACTION_CONTROL:
            raise ValueError("autocommit must be True, False, or sqlite3.LEGACY_TRANSACTION_CONTROL")
        if value is True:
            super().commit()
        self._autocommit = value

    @property
    def total_changes(self) -> Any:
        return self._open().execute("SELECT total_changes()", ())[1][0][0]

    def cursor(self, factory: Any = Cursor) -> Any:
        self._open()
        return derive(factory, Cursor)(self)

    def commit(self) -> None:
        self._open()
        if self._autocommit is not True:
            super().commit()

    def rollback(self) -> None:
        if self._autocommit is not True:
            super().rollback()

    def create_function(self, name: str, narg: int, func: object, *, deterministic: bool = False) -> None:
        """Libraries register functions that they rarely use, so only a statement that calls one fails."""
        # SQLite has these itself.
        if func is None or func is getattr(math, name.lower(), None):
            self._callbacks.discard(name.upper())
        else:
            self._callbacks.add(name.upper())

    def create_aggregate(self, name: str, n_arg: int, aggregate_class: object) -> None:
        self.create_function(name, n_arg, aggregate_class)

    create_window_function = create_aggregate

    def create_collation(self, name: str, callback: object, /) -> None:
        self.create_function(name, 2, callback)

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        self._trace = trace_callback

    def getlimit(self, category: int, /) -> int:
        """The node keeps SQLite's defaults."""
        return local_connection().getlimit(category)

    def iterdump(self, **options: Any) -> Any:
        return importlib.import_module("sqlite3.dump")._iterdump(self, **options)

    def _open(self) -> Session:
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed database.")
        if self._session:
            return self._session
        session = super()._open()
        try:
            # The node enforces foreign keys by default. A migration that rebuilds a table would then delete the rows that refer to it.
            for setting in ["foreign_keys = OFF", f"busy_timeout = {max(int(self._timeout * 1000), 0)}", *["query_only = ON"] * self._is_read_only]:
                session.execute(f"PRAGMA {setting}", ())
        except BaseException:
            self._session = None
            session.close()
            raise
        return session

    def _prepare(self, statement: Statement) -> None:
        if self._autocommit == LEGACY_TRANSACTION_CONTROL:
            # `sqlite3` recognizes a write by its first word, so a program need not commit this one.
            if not statement.starts_with_cte:
                super()._prepare(statement)
        # Not before its first statement, because the node ends an idle transaction.
        elif not (self._autocommit or self.in_transaction):
            self._run("BEGIN")

    def _prepare_script(self) -> None:
        if self._autocommit == LEGACY_TRANSACTION_CONTROL:
            self.commit()
        self._prepare(analyze(""))

    def _run(self, sql: str, values: Sequence[Value] = ()) -> Rows:
        statement = analyze(sql)
        if called := statement.calls & self._callbacks:
            unsupported(f"the Python function {min(called)}")()
        if self._trace:
            # `sqlite3` ignores the exceptions of this callback too.
            with contextlib.suppress(Exception):
                self._trace(sql)
        if statement.verb in ("CREATE", "ALTER", "DROP"):
            known_types.clear()
        elif found := LOG_PRAGMA.match(sql):
            sql = NOTHING_TO_CHECKPOINT if found[1].lower() == "wal_checkpoint" else found[0]
        try:
            names, rows = super()._run(sql, values)
        except (sqlite3.IntegrityError, sqlite3.OperationalError) as error:
            add_code(error, self._session)
            raise
        return self._convert(sql, names, rows) if names and (self._detect_types or self.text_factory is not str) else (names, rows)

    def _convert(self, sql: str, names: list[str], rows: list[tuple[Value, ...]]) -> Rows:
        kinds = [""] * len(names)
        if rows and self._detect_types & sqlite3.PARSE_DECLTYPES:
            if (key := (self._label, sql, *names)) not in known_types:
                if len(known_types) >= TYPES_KEPT:
                    known_types.clear()
                known_types[key] = declared_types(self._open(), sql, names)
            kinds = known_types[key]
        converters = [sqlite3.converters.get(kind.upper()) for kind in kinds]
        for at, name in enumerate(names if self._detect_types & sqlite3.PARSE_COLNAMES else ()):
            if "[" in name and (found := COLUMN_TYPE.match(name)):
                names[at], converters[at] = found[1], sqlite3.converters.get(found[2].upper(), converters[at])
        if any(converters) or self.text_factory is not str:
            rows = [tuple(map(self._convert_value, row, converters)) for row in rows]
        return names, rows

    def _convert_value(self, value: Value, converter: Callable[[bytes], object] | None) -> Any:
        if converter and value is not None:
            data = value if isinstance(value, bytes) else str(value).encode()
            return converter(data) if data else None
        return self.text_factory(value.encode()) if self.text_factory is not str and isinstance(value, str) else value


for name in "backup blobopen deserialize enable_load_extension getconfig interrupt load_extension serialize set_authorizer set_progress_handler setconfig setlimit".split():
    setattr(Connection, name, unsupported(name))


def connect(label: str, is_read_only: bool, /, *args: Any, **options: Any) -> Connection:
    """Takes the arguments of `sqlite3.connect` after its own."""
    kind = derive(args[5] if len(args) > 5 else options.get("factory", Connection), Connection)
    connection: Connection = kind.__new__(kind)
    connection._label, connection._is_read_only = label, is_read_only
    kind.__init__(connection, *args, **options)
    # The factory has called `sqlite3.Connection.__init__` by name.
    if not hasattr(connection, "_callbacks"):
        factories = connection.row_factory, connection.text_factory
        Connection.__init__(connection, *args, **options)
        connection.row_factory, connection.text_factory = factories
    return connection
