"""Converts a SQLite database from WAL mode, which the guest's SQLite lacks, to a rollback journal.

The format is in https://sqlite.org/fileformat2.html#the_write_ahead_log.
"""

import contextlib
import os
import struct
from dataclasses import dataclass, field
from typing import BinaryIO

MAGIC = b"SQLite format 3\0"
PAGE_SIZE_AT, VERSIONS_AT, WAL_VERSIONS, ROLLBACK_VERSIONS = 16, 18, b"\2\2", b"\1\1"
BYTE_ORDERS = {0x377F0682: "<", 0x377F0683: ">"}
LOG_VERSION = 3_007_000
PAGE_SIZES = [1 << power for power in range(9, 17)]
LOG_HEADER, FRAME_HEADER = struct.Struct(">III4x8sII"), struct.Struct(">II8sII")


class LogError(ValueError):
    """The log's checksums are right, but it cannot belong to the database."""


@dataclass
class Commits:
    page_bytes: int = 0
    # The size of the database after the last commit.
    pages: int = 0
    # For each page's number, the offset of its newest content in the log.
    offsets: dict[int, int] = field(default_factory=dict)


def checksum(order: str, data: bytes, start: list[int]) -> list[int]:
    first, second = start
    for even, odd in struct.iter_unpack(f"{order}II", data):
        first = (first + even + second) & 0xFFFF_FFFF
        second = (second + odd + first) & 0xFFFF_FFFF
    return [first, second]


def read_commits(log: BinaryIO) -> Commits:
    """Stops at the first frame that is torn, or left from an earlier use of the file."""
    header = log.read(LOG_HEADER.size).ljust(LOG_HEADER.size, b"\0")
    magic, version, page_bytes, salt, *sums = LOG_HEADER.unpack(header)
    order = BYTE_ORDERS.get(magic)
    if not order or page_bytes not in PAGE_SIZES or checksum(order, header[:-8], [0, 0]) != sums:
        return Commits()
    if version != LOG_VERSION:
        raise LogError(f"its log has the unknown version {version}")
    commits, pending, frame_bytes = Commits(page_bytes), {}, FRAME_HEADER.size + page_bytes
    while len(frame := log.read(frame_bytes)) == frame_bytes:
        page, pages, frame_salt, *frame_sums = FRAME_HEADER.unpack_from(frame)
        sums = checksum(order, frame[:8] + frame[FRAME_HEADER.size :], sums)
        if not page or frame_salt != salt or frame_sums != sums:
            break
        pending[page] = log.tell() - page_bytes
        if pages:
            commits.offsets.update(pending)
            commits.pages, pending = pages, {}
    return commits


def checkpoint(database: BinaryIO, log: BinaryIO, page_bytes: int) -> None:
    commits = read_commits(log)
    if not commits.pages:
        return
    # The page with the lock bytes is in neither file.
    size_max = database.seek(0, os.SEEK_END) + log.tell() + PAGE_SIZES[-1]
    if commits.page_bytes != page_bytes or commits.pages * page_bytes > size_max:
        raise LogError("its log belongs to another database")
    os.fsync(log.fileno())
    for page, offset in sorted(commits.offsets.items()):
        if page <= commits.pages:
            log.seek(offset)
            database.seek((page - 1) * page_bytes)
            database.write(log.read(page_bytes))
    database.truncate(commits.pages * page_bytes)


def sync(file: BinaryIO) -> None:
    file.flush()
    os.fsync(file.fileno())


def convert(database: BinaryIO, path: str) -> None:
    """The caller has the exclusive lock. The header changes last, so after a crash the next call, or a native SQLite, repeats the work."""
    header = database.read(VERSIONS_AT + 2)
    if not header.startswith(MAGIC) or header[VERSIONS_AT:] != WAL_VERSIONS:
        return
    (size,) = struct.unpack_from(">H", header, PAGE_SIZE_AT)
    with contextlib.suppress(FileNotFoundError), open(f"{path}-wal", "rb") as log:
        checkpoint(database, log, PAGE_SIZES[-1] if size == 1 else size)
    sync(database)
    for suffix in ("-shm", "-wal"):
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path + suffix)
    directory = os.open(os.path.dirname(path), os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
    database.seek(VERSIONS_AT)
    database.write(ROLLBACK_VERSIONS)
    sync(database)
