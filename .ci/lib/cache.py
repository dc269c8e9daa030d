"""Runs a command in a copy of this working tree that keeps its builds, tools and guests between runs.

    cache.py DIRECTORY COMMAND...

DIRECTORY/checkout is the copy, and DIRECTORY/cargo its CARGO_HOME. DIRECTORY/record.json has the checksums that the last run left.
EUSTON_CI_SYSTEM has the versions of the programs that all cached files depend on.
"""

import contextlib
import fcntl
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import checkout
from checksums import File, damaged, remove, scan

TARGETS = ["target", "wasm-examples/target"]
ROOTS = ["cargo", *(f"checkout/{target}" for target in TARGETS)]
LOCK_WAIT_SECONDS = 2 * 3600
# Cargo never deletes the builds of earlier dependencies and settings.
GIB_MAX = 40


@contextlib.contextmanager
def locked(cache: Path) -> Iterator[int]:
    """Yields the lock's descriptor. The command inherits it, so that the lock holds if only this process is killed."""
    with open(cache / "lock", "w") as lock:
        for waited in range(LOCK_WAIT_SECONDS):
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            if waited == 0:
                print(f"Waiting for another run that uses {cache}", flush=True)
            time.sleep(1)
        else:
            sys.exit(f"{cache} is still locked after {LOCK_WAIT_SECONDS} s")
        try:
            yield lock.fileno()
        finally:
            fcntl.flock(lock, fcntl.LOCK_UN)


def recorded_checksums(cache: Path, system: str) -> dict[str, str] | str:
    """The checksums of the last run, or the reason to keep nothing."""
    try:
        record = json.loads((cache / "record.json").read_text())
        if record["system"] != system:
            return "the machine's compilers or interpreters have changed"
        if record["time"] > time.time():
            return "the clock was set back, so Cargo would miss changes"
        if record["bytes"] > GIB_MAX << 30:
            return f"it has grown above {GIB_MAX} GiB"
        return {name: str(checksum) for name, checksum in dict(record["checksums"]).items()}
    except (OSError, ValueError, KeyError, TypeError):
        return "there is no readable record of an earlier run"


def checksums_of(files: dict[str, File]) -> dict[str, str]:
    return {name: file.checksum for name, file in files.items()}


def repair(cache: Path, system: str) -> dict[str, File]:
    """Deletes what is not as the last run left it, and returns the files that were read."""
    recorded = recorded_checksums(cache, system)
    if isinstance(recorded, str):
        print(f"Starting with an empty cache in {cache}: {recorded}", flush=True)
        for root in ROOTS:
            remove(cache / root)
        return {}
    files = scan(cache, ROOTS, {})
    paths = damaged(recorded, checksums_of(files))
    print(f"Verified {len(files)} files in {cache}. Damaged parts to build again: {len(paths)}", *paths[:20], sep="\n  ", flush=True)
    for path in paths:
        remove(cache / path)
    return files


def record(cache: Path, system: str, known: dict[str, File]) -> None:
    files = scan(cache, ROOTS, known)
    size = sum({file.inode: file.size for file in files.values()}.values())
    new = cache / "record.new"
    new.write_text(json.dumps({"system": system, "time": time.time(), "bytes": size, "checksums": checksums_of(files)}))
    new.replace(cache / "record.json")
    print(f"The cache has {size / (1 << 30):.1f} GiB")


def run(command: list[str], cache: Path, lock: int) -> int:
    """Passes signals on to all of the command's processes, so that an interrupted run keeps its builds too."""
    with subprocess.Popen(command, cwd=cache / "checkout", stdin=subprocess.DEVNULL, pass_fds=[lock], start_new_session=True) as child:

        def stop(*_: object) -> None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGTERM)

        for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
            signal.signal(number, stop)
        status = child.wait()
    return status if status >= 0 else 128 - status


def main() -> int:
    cache, command = Path(sys.argv[1]).resolve(), sys.argv[2:]
    system = os.environ["EUSTON_CI_SYSTEM"]
    if cache.is_relative_to(Path.cwd()) or Path.cwd().is_relative_to(cache):
        sys.exit(f"The cache {cache} and the working tree must not contain each other")
    cache.mkdir(parents=True, exist_ok=True)
    if any(cache.iterdir()) and not any((cache / name).exists() for name in ["lock", "record.json"]):
        sys.exit(f"{cache} is neither empty nor a cache")
    with locked(cache) as lock:
        known = repair(cache, system)
        checkout.update(cache / "checkout", Path.cwd(), TARGETS)
        status = run(command, cache, lock)
        record(cache, system, known)
    return status


if __name__ == "__main__":
    sys.exit(main())
