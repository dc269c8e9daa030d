"""The module `fcntl`, with the constants of Linux."""

import errno
import operator
import os
import struct
import time
from collections.abc import Callable
from typing import Any, NoReturn

from ...extension import extension
from .files import LOCKERS, error
from .node import node

LOCK_SH, LOCK_EX, LOCK_NB, LOCK_UN = 1, 2, 4, 8
F_GETFD, F_SETFD, F_GETFL, F_SETFL, F_GETLK, F_SETLK, F_SETLKW = range(1, 8)
F_OFD_GETLK, F_OFD_SETLK, F_OFD_SETLKW = range(36, 39)
F_RDLCK, F_WRLCK, F_UNLCK = range(3)
FD_CLOEXEC = 1

_KINDS = {LOCK_SH: F_RDLCK, LOCK_EX: F_WRLCK, LOCK_UN: F_UNLCK}
_PAUSE_SECONDS_MIN, _PAUSE_SECONDS_MAX = 0.001, 0.016
# Programs pack the offsets of `struct flock` as `q`, or as `l`, which has only 32 bits here.
_WIDE, _NARROW = struct.Struct("hhqq"), struct.Struct("hhll")


def _descriptor(file: Any) -> int:
    fd = operator.index(file.fileno() if hasattr(file, "fileno") else file)
    if fd < 0:
        raise ValueError(f"the file descriptor {fd} is negative")
    return fd


def _acquire(waits: bool, attempt: Callable[..., Any], *args: int) -> Any:
    pause = _PAUSE_SECONDS_MIN
    while True:
        try:
            return attempt(*args)
        except BlockingIOError:
            if not waits:
                raise
        time.sleep(pause)
        pause = min(2 * pause, _PAUSE_SECONDS_MAX)


def _lock_range(fd: int, command: int, kind: int, whence: int, start: int, length: int) -> Any:
    if whence == os.SEEK_CUR:
        start += os.lseek(fd, 0, os.SEEK_CUR)
    elif whence == os.SEEK_END:
        start += os.fstat(fd).st_size
    start, length = start + min(length, 0), abs(length)
    if start < 0 or whence not in (os.SEEK_SET, os.SEEK_CUR, os.SEEK_END):
        raise error(errno.EINVAL)
    if start + length > 1 << 63:
        raise error(errno.EOVERFLOW)
    LOCKERS.add(fd)
    waits, is_query = command in (F_SETLKW, F_OFD_SETLKW), command in (F_GETLK, F_OFD_GETLK)
    return _acquire(waits, node().lock_range, fd, kind, start, length, command >= F_OFD_GETLK, is_query)


def flock(fd: Any, operation: int, /) -> None:
    if (kind := _KINDS.get(operation & ~LOCK_NB)) is None:
        raise error(errno.EINVAL)
    _acquire(not operation & LOCK_NB, node().lock, _descriptor(fd), kind)


def lockf(fd: Any, cmd: int, len: int = 0, start: int = 0, whence: int = 0, /) -> None:
    if (kind := _KINDS.get(cmd & ~LOCK_NB)) is None:
        raise ValueError(f"lockf has no command {cmd}")
    _lock_range(_descriptor(fd), F_SETLK if cmd & LOCK_NB else F_SETLKW, kind, whence, start, len)


def fcntl(fd: Any, cmd: int, arg: Any = 0, /) -> Any:
    if cmd not in (F_GETLK, F_SETLK, F_SETLKW, F_OFD_GETLK, F_OFD_SETLK, F_OFD_SETLKW):
        return extension().control(_descriptor(fd), cmd, arg)
    data = bytes(memoryview(arg))
    layout = _WIDE if len(data) >= _WIDE.size else _NARROW
    found = _lock_range(_descriptor(fd), cmd, *layout.unpack_from(data))
    if found is None:
        return data
    kind, start, length = found
    if kind == F_UNLCK:
        return struct.pack("h", kind) + data[2:]
    # The holder's process ID is 0, as for a process of another container.
    return layout.pack(kind, os.SEEK_SET, start, length).ljust(len(data), b"\0")


def ioctl(fd: Any, request: int, arg: Any = 0, mutate_flag: bool = True, /) -> NoReturn:
    raise OSError(errno.ENOTTY, "fcntl.ioctl is not available in WebAssembly")
