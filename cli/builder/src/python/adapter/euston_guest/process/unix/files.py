"""The functions of `os` for modes, owners, free space and descriptors."""

import contextlib
import errno
import os
import stat
from typing import Any, NamedTuple

from ...extension import extension
from .node import node, user

__all__ = ["chmod", "chown", "dup2", "fchmod", "fchown", "fstatvfs", "lchown", "statvfs", "truncate", "writev"]

AT_FDCWD, ST_RDONLY = -2, 1
BLOCK_BYTES, NAME_BYTES_MAX, DESCRIPTOR_MAX = 4096, 255, 65_535
# The descriptors through which the process has locked ranges.
LOCKERS: set[int] = set()
# The descriptors that `truncate` could not close, by their file's device and inode.
KEPT: dict[tuple[int, int], int] = {}


class statvfs_result(NamedTuple):
    f_bsize: int
    f_frsize: int
    f_blocks: int
    f_bfree: int
    f_bavail: int
    f_files: int
    f_ffree: int
    f_favail: int
    f_flag: int
    f_namemax: int


def error(code: int, *path: object) -> OSError:
    return OSError(code, os.strerror(code), *path)


def fchmod(fd: int, mode: int) -> None:
    node().set_mode(mode, fd)


def chmod(path: Any, mode: int, *, dir_fd: int | None = None, follow_symlinks: bool = True) -> None:
    if isinstance(path, int):
        return fchmod(path, mode)
    if not follow_symlinks and stat.S_ISLNK(os.lstat(path, dir_fd=dir_fd).st_mode):
        raise NotImplementedError("chmod: a symbolic link has no mode")
    try:
        node().set_mode(mode, AT_FDCWD if dir_fd is None else dir_fd, os.fsencode(path))
    except OSError as failure:
        failure.filename = os.fspath(path)
        raise


def chown(path: Any, uid: int, gid: int, *, dir_fd: int | None = None, follow_symlinks: bool = True) -> None:
    """The container's user owns every file."""
    os.stat(path, dir_fd=dir_fd, follow_symlinks=follow_symlinks)
    if uid not in (-1, user().uid) or gid not in (-1, user().gid):
        raise error(errno.EPERM, path if isinstance(path, int) else os.fspath(path))


def fchown(fd: int, uid: int, gid: int) -> None:
    chown(fd, uid, gid)


def lchown(path: Any, uid: int, gid: int) -> None:
    chown(path, uid, gid, follow_symlinks=False)


def fstatvfs(fd: int, /) -> statvfs_result:
    size, free, files, free_files = node().space(fd)
    blocks = size // BLOCK_BYTES, free // BLOCK_BYTES, free // BLOCK_BYTES
    return statvfs_result(BLOCK_BYTES, BLOCK_BYTES, *blocks, files, free_files, free_files, 0, NAME_BYTES_MAX)


def statvfs(path: Any) -> statvfs_result:
    if isinstance(path, int):
        return fstatvfs(path)
    # Closing the file itself would end the process's locks on it.
    directory = path if stat.S_ISDIR(os.stat(path).st_mode) else os.path.dirname(os.path.realpath(path))
    fd = os.open(directory, os.O_RDONLY)
    try:
        return fstatvfs(fd)._replace(f_flag=0 if os.access(directory, os.W_OK) else ST_RDONLY)
    finally:
        os.close(fd)


def identify(file: Any) -> tuple[int, int]:
    status = os.stat(file)
    return status.st_dev, status.st_ino


def truncate(path: Any, length: int) -> None:
    """WASI needs a descriptor for this, and closing one ends the process's locks on its file."""
    if isinstance(path, int):
        return os.ftruncate(path, length)
    if (file := identify(path)) not in KEPT:
        KEPT[file] = os.open(path, os.O_WRONLY)
    try:
        os.ftruncate(KEPT[file], length)
    finally:
        unlocked = set(KEPT)
        for fd in LOCKERS:
            with contextlib.suppress(OSError):
                unlocked.discard(identify(fd))
        for file in unlocked:
            os.close(KEPT.pop(file))


def writev(fd: int, buffers: Any, /) -> int:
    return os.write(fd, b"".join(buffers))


def dup2(fd: int, fd2: int, inheritable: bool = True) -> int:
    if not 0 <= fd2 <= DESCRIPTOR_MAX:
        raise error(errno.EBADF)
    spare: list[int] = []
    try:
        # libc can only replace an open descriptor, so this takes the free numbers up to `fd2`.
        while (copy := os.dup(fd)) != fd2:
            try:
                extension().renumber(copy, fd2)
                break
            except OSError:
                spare.append(copy)
    finally:
        for copy in reversed(spare):
            os.close(copy)
    return fd2
