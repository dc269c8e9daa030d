#!/usr/bin/env python3
"""Runs CPython's tests of the modules that the adapter supplies or changes in a pod, and prints the counts.

Needs kubectl and the cluster of KUBECONFIG. Some tests resolve public names, so run that cluster in a network namespace of its own.

The driver enables the tests with sockets and threads, which CPython skips on WASI. A test fails if it exceeds `--seconds`; with a debug
build, some tests of `os` and `tarfile` need several times the default. `ssl` has no server side, which many tests of clients need, so
../process/check.py compares these clients with native ones against separate servers.
"""

import argparse
import json
import queue
import shutil
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Any

ASYNCIO = "base_events events locks queues runners selector_events server sock_lowlevel sslproto streams taskgroups threads timeouts waitfor"
SUITES = [
    *"socket ssl threading threading_local queue concurrent_futures.test_thread_pool sqlite3 sqlite3:replicated".split(),
    *(f"asyncio.test_{name}" for name in ASYNCIO.split()),
    *"select poll selectors signal time os getpass platform hashlib hmac httplib smtplib zoneinfo io fileio shutil tarfile tempfile".split(),
]
PROJECT = """edition = 2
name = "cpython"
worker = true
build = { adapter = "python", entry = "guest.py" }
limits.memory = "2Gi"
stores.sqlite-files = { "db.sqlite3" = "default" }
"""
GUEST = ["kubectl", "exec", "deploy/cpython", "--", "python", "guest.py"]
START_SECONDS, TEST_SECONDS = 300, 10


def forward(lines: IO[bytes], reports: queue.Queue[Any]) -> None:
    last = b""
    for line in lines:
        if line.startswith(b"@@["):
            reports.put(json.loads(line[2:]))
        else:
            last = (last + line)[-700:]
    reports.put(["ended", "", last.decode(errors="replace")])


def run_from(suite: str, first: int, seconds: float, results: dict[str, list[str]]) -> int | None:
    """Returns where to continue, if a test has ended the process or has not returned."""
    reports: queue.Queue[Any] = queue.Queue()
    with subprocess.Popen([*GUEST, suite, str(first)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        (reader := threading.Thread(target=forward, args=[process.stdout, reports])).start()
        following, current = None, "loading"
        try:
            while True:
                try:
                    kind, subject, text = reports.get(timeout=seconds if following else START_SECONDS)
                except queue.Empty:
                    kind, subject, text = "ended", "", "timed out"
                if kind == "finished":
                    return None
                if kind == "ended":
                    results[current] = ["failed", text]
                    return following
                if kind == "started":
                    following, current = max(subject, first) + 1, text
                else:
                    results[subject] = [kind, text]
        finally:
            process.kill()
            reader.join()


def run_suite(suite: str, seconds: float, directory: Path) -> None:
    results: dict[str, list[str]] = {}
    first: int | None = 0
    while first is not None:
        first = run_from(suite, first, seconds, results)
    (directory / f"{suite}.json").write_text(json.dumps(results, indent=1))
    counts = Counter(outcome for outcome, _ in results.values())
    print(f"| `{suite}` | {len(results)} | {counts['passed']} | {counts['failed']} | {counts['skipped']} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("euston", type=Path, help="the binary")
    parser.add_argument("library", type=Path, help="the directory that has CPython 3.14's package `test`")
    parser.add_argument("output", type=Path, help="for the project, and the outcome of each test")
    parser.add_argument("--only", nargs="+", default=SUITES)
    parser.add_argument("--seconds", type=float, default=TEST_SECONDS, help="the time limit of each test")
    options = parser.parse_args()
    project, euston = options.output / "project", options.euston.resolve()
    project.mkdir(parents=True, exist_ok=True)
    # The build would leave out the tests' private keys.
    shutil.make_archive(str(project / "tests"), "zip", options.library, "test")
    shutil.copy(Path(__file__).with_name("guest.py"), project)
    (project / "euston.toml").write_text(PROJECT)
    try:
        for command in ([euston, "deploy"], [*GUEST, "unpack"]):
            subprocess.run(command, cwd=project, check=True, timeout=3 * START_SECONDS)
        print("| Module | Tests | Passed | Failed | Skipped |\n| --- | ---: | ---: | ---: | ---: |")
        with ThreadPoolExecutor(6) as pool:
            list(pool.map(lambda suite: run_suite(suite, options.seconds, options.output), options.only))
    finally:
        subprocess.run([euston, "app", "delete", "--yes", "cpython"], cwd=project, check=False, timeout=START_SECONDS)


if __name__ == "__main__":
    main()
