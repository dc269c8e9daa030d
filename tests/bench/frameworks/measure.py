"""Child processes, their counters in /proc, and load from wrk."""

import http.client
import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from os import sysconf
from pathlib import Path

Command = Sequence[str | Path]

CONNECTIONS = 32
WAIT_SECONDS_MAX = 300
COMMAND_SECONDS_MAX = 1800


def run(command: Command, directory: Path) -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX)
    if done.returncode != 0:
        raise RuntimeError(f"{command} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def started(command: Command, directory: Path) -> Iterator[int]:
    """Runs a server until the block ends, and yields its process ID. Its errors go to stderr."""
    process = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    try:
        yield process.pid
    finally:
        process.terminate()
        try:
            process.wait(30)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def until(what: str, is_done: Callable[[], object], pause: float) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {WAIT_SECONDS_MAX} s until {what}")
        time.sleep(pause)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def responds(port: int, path: str, expected: bytes) -> bool:
    """Sends one request on a new connection. Returns False if nothing listens yet, and rejects a wrong response."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS_MAX)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        body = response.read()
    except ConnectionRefusedError:
        return False
    finally:
        connection.close()
    if response.status != 200 or body != expected:
        raise RuntimeError(f"GET {path} returned {response.status} {body[:200]!r}")
    return True


def family(pid: int) -> list[Path]:
    """The directories in /proc of a process and its descendants."""
    own = Path(f"/proc/{pid}")
    children: list[str] = []
    for file in own.glob("task/*/children"):
        with suppress(FileNotFoundError, ProcessLookupError):
            children += file.read_text().split()
    return [own, *(path for child in children for path in family(int(child)))]


def total(files: Iterator[Path], field: str) -> int:
    """The sum of the lines `FIELD: NUMBER`."""
    result = 0
    for file in files:
        try:
            result += sum(map(int, re.findall(rf"^{field}:\s+(\d+)", file.read_text(), re.MULTILINE)))
        except (FileNotFoundError, ProcessLookupError):
            continue  # The thread has ended.
    return result


def memory_mib(pid: int) -> float:
    """The proportional set size, in which processes divide the pages that they share."""
    return total((path / "smaps_rollup" for path in family(pid)), "Pss") / 1024


@dataclass(frozen=True)
class Counters:
    cpu_seconds: float
    page_faults: int
    context_switches: int

    @staticmethod
    def of(pid: int) -> "Counters":
        paths = family(pid)
        # The fields after the command's name; see proc_pid_stat(5).
        stats = [(path / "stat").read_text().rpartition(")")[2].split() for path in paths]
        threads = (file for path in paths for file in path.glob("task/*/status"))
        return Counters(
            sum(int(stat[11]) + int(stat[12]) for stat in stats) / sysconf("SC_CLK_TCK"),
            sum(int(stat[7]) + int(stat[9]) for stat in stats),
            total(threads, r"\w+_ctxt_switches"),
        )


def load(pid: int, port: int, path: str, seconds: int, connections: int = CONNECTIONS) -> dict[str, float]:
    """Figures of the server `pid`, by name."""
    before = Counters.of(pid)
    url = f"http://127.0.0.1:{port}{path}"
    report = run(["wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "--timeout=30s", url], Path.cwd())
    after = Counters.of(pid)
    found = re.search(r"([1-9]\d*) requests in.*Requests/sec:\s+([\d.]+)", report, re.DOTALL)
    if not found or "Non-2xx" in report or "Socket errors" in report:
        raise RuntimeError(f"requests failed:\n{report}")
    requests = int(found[1])
    return {
        "requests per second": float(found[2]),
        "CPU time per request, µs": (after.cpu_seconds - before.cpu_seconds) * 1e6 / requests,
        "context switches per request": (after.context_switches - before.context_switches) / requests,
        "page faults per request": (after.page_faults - before.page_faults) / requests,
    }
