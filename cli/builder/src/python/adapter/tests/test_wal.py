"""The conversion from WAL mode, beside the recovery of the native SQLite."""

import contextlib
import io
import itertools
import os
import random
import sqlite3
import struct

import pytest
from euston_guest import wal
from euston_guest.compat import sqlite_vfs

STEPS = [
    *["INSERT INTO t VALUES (printf('%.*c', {size}, '{size}'))"] * 4,
    "DELETE FROM t WHERE rowid % 3 = {size} % 3",
    "VACUUM",
    # The next commit starts again at the first frame, and leaves stale ones behind it.
    "PRAGMA wal_checkpoint(RESTART)",
]


@pytest.fixture(autouse=True)
def no_syncs(monkeypatch):
    monkeypatch.setattr(os, "fsync", int)


def abandoned(path, rng, page_bytes=512):
    """The database and the log of a process that is killed in a transaction."""
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.executescript(f"PRAGMA synchronous = 0; PRAGMA page_size = {page_bytes}; PRAGMA journal_mode = WAL; PRAGMA cache_size = 1; CREATE TABLE t (a)")
        for step in [*rng.choices(STEPS, k=rng.randrange(20)), STEPS[0], "BEGIN", *STEPS[:4]]:
            connection.execute(step.format(size=rng.randrange(9000))).fetchall()
        return path.read_bytes(), path.with_name(f"{path.name}-wal").read_bytes()


def restore(path, database, log):
    path.write_bytes(database)
    path.with_name(f"{path.name}-wal").write_bytes(log)
    return path


def convert(path):
    with path.open("r+b") as file:
        wal.convert(file, str(path))
    assert path.read_bytes()[18:20] == b"\1\1" and not os.path.exists(f"{path}-wal")
    return path.read_bytes()[20:]


def recover_natively(path):
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.executescript("PRAGMA synchronous = 0; PRAGMA wal_checkpoint")
    return path.read_bytes()[20:]


def as_big_endian(log, page_bytes):
    header = struct.pack(">I", 0x377F0683) + log[4:24]
    parts = [header, struct.pack(">II", *(sums := wal.checksum(">", header, [0, 0])))]
    for at in range(32, len(log), 24 + page_bytes):
        start, page = log[at : at + 16], log[at + 24 : at + 24 + page_bytes]
        parts += [start, struct.pack(">II", *(sums := wal.checksum(">", start[:8] + page, sums))), page]
    return b"".join(parts)


@pytest.mark.parametrize("seed", range(int(os.environ.get("EUSTON_FUZZ_ROUNDS", 2000)) // 100))
def test_the_result_has_the_bytes_of_a_native_checkpoint(tmp_path, seed):
    rng, page_bytes = random.Random(seed), [512, 4096][seed % 2] if seed else 65536
    database, log = abandoned(tmp_path / "source", rng, page_bytes)
    at = rng.randrange(rng.choice([64, len(log), len(log)]))
    for variant in (log, as_big_endian(log, page_bytes), log[:at], log[:at] + bytes([log[at] ^ 1]) + log[at + 1 :]):
        assert convert(restore(tmp_path / "own", database, variant)) == recover_natively(restore(tmp_path / "native", database, variant))


@pytest.mark.parametrize("finish", [convert, recover_natively])
def test_a_conversion_may_end_in_any_write(tmp_path, finish):
    class Failing(io.FileIO):
        def write(self, data):
            if next(writes) == last:
                super().write(data[: len(data) // 3])
                raise InterruptedError
            return super().write(data)

    files = abandoned(tmp_path / "source", random.Random(3))
    expected = recover_natively(restore(tmp_path / "native", *files))
    for last in itertools.count():
        writes, path = itertools.count(), restore(tmp_path / "own", *files)
        with contextlib.suppress(InterruptedError), Failing(path, "r+") as file:
            wal.convert(file, str(path))
            break
        assert finish(path) == expected
    assert last > 3


def test_the_log_of_another_database_changes_nothing(tmp_path):
    (database, _), (_, log) = (abandoned(tmp_path / str(size), random.Random(0), size) for size in (512, 1024))
    path = restore(tmp_path / "own", database, log)
    assert sqlite_vfs.leave_wal(bytes(path)) == sqlite_vfs.CANTOPEN
    assert (path.read_bytes(), (tmp_path / "own-wal").read_bytes()) == (database, log)
