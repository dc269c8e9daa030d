"""guest.py SUITE FIRST runs one of CPython's test modules, from its test number FIRST. Without arguments it waits."""

import contextlib
import gc
import importlib
import json
import os
import sqlite3
import sys
import sysconfig
import tempfile
import time
import unittest
import zipfile
from collections.abc import Iterator
from typing import Any

LIBRARY = "/tmp/library"


def report(*fields: object) -> None:
    os.write(1, f"\n@@{json.dumps(fields)}\n".encode())


class Result(unittest.TestResult):
    def startTest(self, test: unittest.TestCase) -> None:
        self.flush()
        report("started", NUMBERS.get(test.id(), 0), test.id())

    def stopTest(self, test: unittest.TestCase) -> None:
        faults = [text for _, text in self.errors + self.failures] + ["unexpected success"] * len(self.unexpectedSuccesses)
        report("failed" if faults else "skipped" if self.skipped else "passed", test.id(), faults[0][-700:] if faults else "")
        self.errors, self.failures, self.skipped, self.unexpectedSuccesses = [], [], [], []
        if OPENED:
            empty_database()

    def flush(self) -> None:
        """A fixture that fails or skips does so for all its tests."""
        for outcome, found in (("failed", self.errors), ("skipped", self.skipped)):
            for fixture, text in found:
                for name in NUMBERS:
                    if fixture.id().startswith("setUp") and name.startswith(fixture.id().partition("(")[2][:-1] + "."):
                        report(outcome, name, text[-700:])
            found.clear()


def flatten(suite: Any) -> Iterator[unittest.TestCase]:
    for test in suite:
        yield from flatten(test) if isinstance(test, unittest.TestSuite) else [test]


OPENED: list[sqlite3.Connection] = []
CONNECT = sqlite3.connect


def connect_replicated(database: Any, *args: Any, **options: Any) -> sqlite3.Connection:
    if database != ":memory:" or not sys._getframe(1).f_globals["__name__"].startswith("test."):
        return CONNECT(database, *args, **options)
    OPENED.append(CONNECT("/0/db.sqlite3", *args, **options))
    return OPENED[-1]


def empty_database() -> None:
    while OPENED:
        with contextlib.suppress(Exception):
            OPENED.pop().close()
    gc.collect()
    with contextlib.closing(CONNECT("/0/db.sqlite3")) as connection:
        for (sql,) in connection.execute("""SELECT format('DROP %s IF EXISTS "%w"', type, name) FROM sqlite_master WHERE name NOT LIKE 'sqlite%'"""):
            connection.execute(sql)


if len(sys.argv) == 1:
    time.sleep(86_400)
if sys.argv[1] == "unpack":
    zipfile.ZipFile("tests.zip").extractall(LIBRARY)
    sys.exit()
name, _, variant = sys.argv[1].partition(":")
sys.path.append(LIBRARY)
sys.dont_write_bytecode = False
os.chdir(tempfile.mkdtemp())
# `test.support` cannot parse the unbalanced quotes of this build.
sysconfig.get_config_vars()["CONFIG_ARGS"] = ""
support: Any = importlib.import_module("test.support")
# On WASI, the tests would skip everything with sockets or threads. They still skip what needs the internet.
support.has_socket_support, support.use_resources, support.verbose = True, {}, 0
support.is_wasi = name != "selectors"
support.SHORT_TIMEOUT = support.LONG_TIMEOUT = support.LOOPBACK_TIMEOUT = 3
vars(importlib.import_module("test.support.threading_helper"))["can_start_thread"] = True
# The tests of thread pools refer to this class, which needs several interpreters.
vars(importlib.import_module("concurrent.futures"))["InterpreterPoolExecutor"] = None
if variant:
    sqlite3.connect = connect_replicated
TESTS = list(flatten(unittest.defaultTestLoader.loadTestsFromModule(importlib.import_module(f"test.test_{name}"))))
NUMBERS = {test.id(): number for number, test in enumerate(TESTS)}
gc.freeze()
unittest.TestSuite(TESTS[int(sys.argv[2]) :]).run(result := Result())
result.flush()
report("finished", "", "")
os._exit(0)
