"""Finds the cached files that changed between two runs, and decides what must be built again."""

import os
import re
import shutil
import stat
import zlib
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

# Parts that are installed as a whole: the downloaded crates, a tool, and one crate's incremental state.
DIRECTORY = re.compile(r"cargo(?=/)|checkout/target/tools/[^/]+|.*?/incremental/[^/]+")
# Cargo names all files of one compilation with the same hash.
UNIT = re.compile(r".*?/(?:\.fingerprint|build|deps|examples)/[^/]*?-([0-9a-f]{16})(?:\.[^/]*)?(?=/|$)")


class File(NamedTuple):
    """A file or a symbolic link, as it was when it was read."""

    checksum: str
    size: int
    inode: int
    changed_ns: int


def remove(path: Path) -> None:
    """Deletes whatever is at `path`, without following a link."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    elif os.path.lexists(path):
        path.unlink()


def scan(cache: Path, roots: Iterable[str], known: dict[str, File]) -> dict[str, File]:
    """Reads all files below `roots`, except those of `known` that were not written since."""

    def walk(name: str) -> Iterator[tuple[str, os.stat_result]]:
        status = os.lstat(f"{cache}/{name}")
        if stat.S_ISDIR(status.st_mode):
            for child in os.listdir(f"{cache}/{name}"):
                yield from walk(f"{name}/{child}")
        else:
            yield name, status

    def read(name: str, status: os.stat_result) -> File:
        version = status.st_size, status.st_ino, status.st_ctime_ns
        if name in known and known[name][1:] == version:
            return known[name]
        return File(checksum(f"{cache}/{name}", status), *version)

    files = [file for root in roots if os.path.lexists(cache / root) for file in walk(root)]
    # Hard links are read once.
    inodes = list({status.st_ino: (name, status) for name, status in files}.values())
    threads = os.cpu_count() or 1
    with ThreadPoolExecutor(threads) as pool:
        shares = pool.map(lambda first: [read(*file) for file in inodes[first::threads]], range(threads))
        by_inode = {file.inode: file for share in shares for file in share}
    return {name: by_inode[status.st_ino] for name, status in files}


def checksum(path: str, status: os.stat_result) -> str:
    """Includes the modification time, because a later one would make a stale build look fresh."""
    crc = 0
    try:
        if stat.S_ISLNK(status.st_mode):
            crc = zlib.crc32(os.fsencode(os.readlink(path)))
        elif stat.S_ISREG(status.st_mode):
            with open(path, "rb", buffering=0) as file:
                while block := file.read(1 << 17):
                    crc = zlib.crc32(block, crc)
    except OSError as error:
        return str(error)
    return f"{status.st_mode:o} {status.st_size} {status.st_mtime_ns} {crc:08x}"


def part_of(name: str) -> tuple[str, str]:
    """The key of the files that are valid only together with this one, and the path to delete with them."""
    if directory := DIRECTORY.match(name):
        return directory[0], directory[0]
    if unit := UNIT.match(name):
        return unit[1], unit[0]
    return name, name


def damaged(recorded: dict[str, str], found: dict[str, str]) -> list[str]:
    """The paths to delete: every part with a changed, missing or added file."""
    keys = {part_of(name)[0] for name, _ in recorded.items() ^ found.items()}
    if not keys:
        return []
    return sorted({path for key, path in map(part_of, recorded.keys() | found.keys()) if key in keys})
