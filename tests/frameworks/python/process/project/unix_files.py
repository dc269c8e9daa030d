"""Checks that hold natively and in a process. tests/frameworks/system compares the single system calls."""

import asyncio
import errno
import fcntl
import grp
import io
import os
import pwd
import shutil
import socket
import sqlite3
import sys
import tarfile
import tempfile
import threading
from pathlib import Path

import portable_files


def code_of(function, *args):
    try:
        function(*args)
    except OSError as error:
        return errno.errorcode[error.errno]


def writelines_waits_for_a_full_socket():
    async def main():
        (_, writer), (reader, _other) = [await asyncio.open_connection(sock=one) for one in socket.socketpair()]
        for _ in range(200):
            writer.writelines([b"x" * 50_000, b"\n"])
        writer.close()
        assert len(await asyncio.wait_for(reader.read(), 60)) == 200 * 50_001

    asyncio.run(main())


def libraries_keep_modes():
    with tempfile.NamedTemporaryFile() as file:
        shutil.copy(file.name, "copy")
    member, data = tarfile.TarInfo("tool"), io.BytesIO()
    member.mode, member.uid = 0o750, 1234
    with tarfile.open(fileobj=data, mode="w") as archive:
        archive.addfile(member)
    tarfile.open(fileobj=io.BytesIO(data.getvalue())).extractall(filter="tar")
    found = {entry.name: (entry.stat().st_mode & 0o777, os.access(entry, os.X_OK)) for entry in os.scandir()}
    assert found == {"copy": (0o600, False), "tool": (0o750, True)}, found


def the_user_owns_its_files():
    assert (Path().owner(), Path().group()) == (pwd.getpwuid(os.geteuid()).pw_name, grp.getgrgid(os.getgid()).gr_name)
    assert 0 < shutil.disk_usage(".").free <= shutil.disk_usage(".").total


def a_waiting_lock_lets_its_holder_run():
    with open("lock", "w") as first, open("lock") as second:
        fcntl.flock(first, fcntl.LOCK_EX)
        assert code_of(fcntl.flock, second, fcntl.LOCK_SH | fcntl.LOCK_NB) == "EAGAIN"
        threading.Timer(0.05, first.close).start()
        fcntl.flock(second, fcntl.LOCK_EX)
        assert first.closed


def duplicates_share_a_file():
    output = os.dup(1)
    with open("file", "wb", 0) as file:
        os.dup2(file.fileno(), 1), os.dup2(1, 200), file.write(b"a")
    os.write(1, b"b"), os.dup2(output, 1), os.write(200, b"c"), os.close(200), os.close(output)
    assert Path("file").read_text() == "abc" and code_of(os.dup, 200) == "EBADF"


def too_many_files_are_an_error():
    if sys.platform != "wasi":
        import resource

        resource.setrlimit(resource.RLIMIT_NOFILE, (2048, 2048))
    opened = []
    code = code_of(lambda: [opened.append(os.open(__file__, os.O_RDONLY)) for _ in range(10_000)])
    for fd in opened:
        os.close(fd)
    assert code == "EMFILE" and len(opened) > 1024, (code, len(opened))


def a_database_has_readers_beside_a_writer():
    writer, reader = sqlite3.connect("db"), sqlite3.connect("db", timeout=0)
    writer.executescript("CREATE TABLE t AS SELECT 7; BEGIN; DELETE FROM t")
    assert reader.execute("SELECT * FROM t").fetchall() == [(7,)]


CHECKS = [
    writelines_waits_for_a_full_socket,
    libraries_keep_modes,
    the_user_owns_its_files,
    a_waiting_lock_lets_its_holder_run,
    duplicates_share_a_file,
    too_many_files_are_an_error,
    a_database_has_readers_beside_a_writer,
]
os.umask(0o022)
with open("/dev/stdout", "a") as stdout:
    print(portable_files.run(portable_files.CHECKS + CHECKS), file=stdout)
