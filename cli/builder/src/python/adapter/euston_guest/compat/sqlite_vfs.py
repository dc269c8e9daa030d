"""The rare paths of the extension's VFS for SQLite: a file in WAL mode, and a lock of an earlier release."""

import contextlib
import errno
import importlib
import os
from collections.abc import Iterator
from time import monotonic
from typing import Any, BinaryIO

from .. import IS_PROCESS, wal
from ..extension import extension

OK, BUSY, READONLY, CANTOPEN = 0, 5, 8, 14
MESSAGES = {BUSY: "database is locked", CANTOPEN: "unable to open database file"}
LOCK_START, LOCK_BYTES = 0x4000_0000, 512
# A VFS returns only a code. For SQLite's message, this has the last reason and its time.
REASONS: dict[str, tuple[str, float]] = {}
# An older reason belongs to an attempt that SQLite has repeated with success.
REASON_SECONDS = 1.0


def fail(code: int, reason: str) -> int:
    REASONS[MESSAGES[code]] = reason, monotonic()
    return code


@contextlib.contextmanager
def exclusively(path: str) -> Iterator[BinaryIO]:
    """A native connection in WAL mode has a shared lock for as long as it is open."""
    with contextlib.ExitStack() as after_closing, open(path, "r+b") as database:
        if IS_PROCESS:
            fcntl = importlib.import_module("fcntl")
            fcntl.lockf(database, fcntl.LOCK_EX | fcntl.LOCK_NB, LOCK_BYTES, LOCK_START)
        else:
            os.mkdir(f"{path}.lock")
            after_closing.callback(os.rmdir, f"{path}.lock")
        yield database


def leave_wal(name: bytes) -> int:
    path = os.fsdecode(name)
    try:
        with exclusively(path) as database:
            wal.convert(database, path)
    except (BlockingIOError, FileExistsError):
        return fail(BUSY, f"another program has {path} open in WAL mode, which this SQLite lacks. Stop that program")
    except (OSError, wal.LogError) as error:
        has_log = os.path.exists(f"{path}-wal") and os.path.getsize(f"{path}-wal")
        if getattr(error, "errno", 0) in (errno.EROFS, errno.EPERM, errno.EACCES) and not has_log:
            return READONLY
        return fail(CANTOPEN, f"cannot convert {path} from WAL mode: {error}")
    return OK


def report_lock(name: bytes) -> int:
    return fail(BUSY, f"the directory {os.fsdecode(name)}.lock is a lock of Euston 0.4.0 or earlier. Stop the pods that may hold it, and then remove it")


def install(module: Any) -> None:
    def explain(error: Exception, *args: object) -> None:
        if len(args) == 1 and (found := REASONS.pop(str(args[0]), None)) and monotonic() - found[1] < REASON_SECONDS:
            args = (f"{args[0]}: {found[0]}",)
        super(module.OperationalError, error).__init__(*args)

    module.OperationalError.__init__ = explain
    with contextlib.closing(module.Connection(":memory:")) as connection:
        extension().adapt_sqlite(connection, leave_wal, report_lock)
