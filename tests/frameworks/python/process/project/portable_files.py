"""Checks of files that hold natively, in a process and in a handler. Each runs in an empty directory."""

import contextlib
import os
import shutil
import sqlite3
import tarfile
import tempfile
import traceback
from pathlib import Path


def a_reader_sees_later_writes():
    with open("log", "w", buffering=1) as writer, open("log") as reader:
        assert (reader.read(), writer.write("new\n"), reader.read()) == ("", 4, "new\n")


def reads_and_writes_share_one_position():
    Path("file").write_text("abcdef")
    with open("file", "r+b", 0) as file:
        assert (file.read(1), file.write(b"B"), file.read(1), file.write(b"D")) == (b"a", 1, b"c", 1)
    with open("file", "a+b", 0) as file:
        assert (file.seek(0), file.tell(), file.read(4), file.write(b"g"), file.tell()) == (0, 0, b"aBcD", 1, 7)


def one_call_transfers_everything():
    data = os.urandom(1001) * 3000
    for mode in ("w+b", "a+b"):
        with open(mode, mode, 0) as file:
            assert (file.write(data), file.seek(0), file.read(4 << 20)) == (len(data), 0, data)


def the_null_device_keeps_nothing():
    assert (Path(os.devnull).write_text("text"), Path(os.devnull).read_text(), Path(os.devnull).is_char_device()) == (4, "", True)


def paths_have_their_usual_meaning():
    here = os.getcwd()
    os.makedirs("a/b")
    os.chdir("a/b/..")
    assert os.getcwd() == f"{here}/a" and not os.path.exists("") and not os.path.exists("missing/../b")
    assert os.path.isfile(os.path.relpath(shutil.__file__))


def a_listing_survives_a_removal():
    for name in "abc":
        Path(name).touch()
    for _ in os.scandir():
        for name in os.listdir():
            os.unlink(name)
    assert not os.listdir()


def an_archive_is_readable():
    os.mkdir("export")
    Path("export/notes").touch()
    with tarfile.open(shutil.make_archive("backup", "tar", ".", "export")) as archive:
        assert [member.mode for member in archive] == [0o755, 0o644]


def two_connections_share_a_new_database():
    first, second = sqlite3.connect("db"), sqlite3.connect("db")
    second.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT 7; PRAGMA wal_checkpoint")
    assert first.execute("SELECT * FROM t").fetchall() == [(7,)]


def a_closed_database_in_wal_mode_opens():
    sqlite3.connect("db").executescript("CREATE TABLE t AS SELECT 7").connection.close()
    with open("db", "r+b") as file:
        os.pwrite(file.fileno(), b"\2\2", 18)
    assert sqlite3.connect(":memory:").execute("ATTACH 'db' AS other").execute("SELECT * FROM t").fetchall() == [(7,)]


CHECKS = [
    a_reader_sees_later_writes,
    reads_and_writes_share_one_position,
    one_call_transfers_everything,
    the_null_device_keeps_nothing,
    paths_have_their_usual_meaning,
    a_listing_survives_a_removal,
    an_archive_is_readable,
    two_connections_share_a_new_database,
    a_closed_database_in_wal_mode_opens,
]


def run(checks=CHECKS):
    failures = ""
    for check in checks:
        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
            try:
                check()
            except Exception:
                failures += traceback.format_exc()
    return failures or "all passed"
