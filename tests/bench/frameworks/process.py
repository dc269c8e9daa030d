#!/usr/bin/env python3
"""Compares a pod in process mode with the native process, for FastAPI, Django and Express.

Each application of tests/frameworks/bench/process runs on a new `euston server` with a limit of 128 MiB, beside uvicorn with uvloop and
httptools, gunicorn with one worker, or Node.js. Memory is the PSS of the whole cluster, or of the native server's processes. The rows
are:

- idle: the growth for each added copy that has served a request, from 1 to 11 pods and from 1 to 3 native servers.
- level: the growth after a warm-up of 2 s, and the cost per request, under wrk with 32 connections.
- blocking: 20 concurrent requests whose views sleep, in FastAPI's pool or with 20 threads of WSGI.
- stream: a body in each direction, in parts of 64 KiB.
- edit: the time from saving a file to the changed response, without the rollout check. The native figure is a start.
- start: the first response of a Deployment at zero, or of a new native process.
"""

import argparse
import http.client
import json
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from measure import WAIT_SECONDS_MAX, Command, free_port, load, memory_mib, run, started, until
from run import PROJECTS, UVICORN, Cluster, row

# The adapter, the entry, and the native server's package and arguments.
APPLICATIONS = {
    "fastapi": ("python", "app.py", UVICORN, "uvicorn app:app --log-level=warning --port={}"),
    "django": ("python", "app.py", "gunicorn==27.0.1", "gunicorn app:app --log-level=warning --bind=127.0.0.1:{}"),
    "express": ("typescript", "app.js", "", ""),
}
ROWS = ["idle", "level", "blocking", "stream", "edit", "start"]
PART = bytes(65536)
SETTLE_SECONDS = 2
BLOCKING_REQUESTS = 20


class Options(argparse.Namespace):
    euston: Path
    only: list[str]
    rows: list[str]
    dev: bool
    rounds: int
    copies: int
    requests: int
    mebibytes: int


def connect(port: int) -> closing[http.client.HTTPConnection]:
    return closing(http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS_MAX))


def state_at(port: int) -> dict[str, float]:
    with connect(port) as connection:
        try:
            connection.request("GET", "/")
        except ConnectionRefusedError:
            return {}
        return dict(json.load(connection.getresponse()))


def blocking_ms(port: int) -> float:
    """The time for concurrent requests whose views sleep."""

    def request(_: int) -> int:
        with connect(port) as connection:
            connection.request("GET", "/sleep")
            return connection.getresponse().status

    start = time.perf_counter()
    with ThreadPoolExecutor(BLOCKING_REQUESTS) as pool:
        if (statuses := set(pool.map(request, range(BLOCKING_REQUESTS)))) != {200}:
            raise RuntimeError(f"the statuses are {statuses}")
    return (time.perf_counter() - start) * 1000


def stream_rates(port: int, mebibytes: int) -> tuple[float, float]:
    """MiB per second of a download and of an upload."""
    size = mebibytes << 20
    with connect(port) as connection:
        start = time.perf_counter()
        connection.request("GET", f"/download?parts={size // len(PART)}")
        response = connection.getresponse()
        received = sum(map(len, iter(lambda: response.read(1 << 20), b"")))
        middle = time.perf_counter()
        connection.request("POST", "/upload", [PART] * (size // len(PART)), {"content-length": str(size)})
        if (counts := (received, int(connection.getresponse().read()))) != (size, size):
            raise RuntimeError(f"{counts} of {size} bytes arrived")
    return mebibytes / (middle - start), mebibytes / (time.perf_counter() - middle)


@dataclass
class Benchmark:
    name: str
    options: Options
    own: Cluster
    source: Path
    # `{}` stands for the port.
    peer: list[str]
    port: int
    version: int = 0

    def response_ms(self, port: int, since: float, pause: float = 0.002) -> float:
        until(f"port {port} has version {self.version}", lambda: state_at(port).get("version") == self.version, pause)
        return (time.perf_counter() - since) * 1000

    @contextmanager
    def native(self, *flags: str) -> Iterator[tuple[int, int, float]]:
        """Yields the process ID, the port, and the time until the first response."""
        port, since = free_port(), time.perf_counter()
        with started([*(word.format(port) for word in self.peer), *flags], self.own.project) as pid:
            yield pid, port, self.response_ms(port, since)

    def native_start_ms(self) -> float:
        with self.native() as (_, _, milliseconds):
            return milliseconds

    def wait_for_pods(self, count: int) -> None:
        """A terminating pod still has its memory, and serves a request from zero."""
        self.own.wait_for_pods(count)
        names: Command = ["kubectl", "--kubeconfig", self.own.kubeconfig, "get", "pods", "-oname"]
        until("the old pods have ended", lambda: len(run(names, self.own.project).split()) == count, 0.5)

    def scale(self, count: int) -> float:
        self.own.ask("app", "scale", str(count))
        self.wait_for_pods(count)
        for _ in range(5 * count):
            self.response_ms(self.port, 0)
        time.sleep(SETTLE_SECONDS)
        return memory_mib(self.own.pid)

    def idle(self) -> None:
        copies = self.options.copies
        one, many, _ = self.scale(1), self.scale(1 + copies), self.scale(1)
        with ExitStack() as processes:
            pids = [processes.enter_context(self.native())[0]]
            first = memory_mib(pids[0])
            pids += [processes.enter_context(self.native())[0] for _ in range(2)]
            time.sleep(SETTLE_SECONDS)
            row(f"{self.name}: memory of one more idle copy, MiB", (many - one) / copies, (sum(map(memory_mib, pids)) - first) / 2)

    def level(self) -> None:
        def measure(pid: int, port: int) -> dict[str, float]:
            load(pid, port, "/", 2)
            rounds: list[dict[str, float]] = []
            growth, before = {}, memory_mib(pid)
            for goal in (self.options.requests // 2, self.options.requests):
                while sum(2 * one["requests per second"] for one in rounds) < goal:
                    rounds.append(load(pid, port, "/", 2))
                growth[f"growth after {goal:,} requests, MiB"] = memory_mib(pid) - before
            return growth | {figure: median(one[figure] for one in rounds) for figure in rounds[0]}

        with self.native() as (pid, port, _):
            peer = measure(pid, port)
        for figure, value in measure(self.own.pid, self.port).items():
            row(f"{self.name}: {figure}", value, peer[figure])

    def blocking(self) -> None:
        if self.name == "express":
            return
        settings = self.own.project / "euston.toml"
        text, flags = settings.read_text(), []
        # FastAPI has its own pool of threads.
        if self.name == "django":
            flags = [f"--threads={BLOCKING_REQUESTS}"]
            settings.write_text(f"{text}sandbox.threads = {BLOCKING_REQUESTS}\n")
            self.own.deploy()
        with self.native(*flags) as (_, port, _):
            rounds = [(blocking_ms(self.port), blocking_ms(port)) for _ in range(self.options.rounds)]
        row(f"{self.name}: {BLOCKING_REQUESTS} requests that sleep for 500 ms, ms", *map(median, zip(*rounds)))
        settings.write_text(text)
        self.own.deploy()

    def stream(self) -> None:
        size = self.options.mebibytes
        with self.native() as (_, port, _):
            for direction, own, peer in zip(("download", "upload"), stream_rates(self.port, size), stream_rates(port, size)):
                row(f"{self.name}: {direction} of {size:,} MiB, MiB/s", own, peer)

    def edit_ms(self, is_watched: bool) -> float:
        time.sleep(SETTLE_SECONDS)
        self.version += 1
        since = time.perf_counter()
        self.source.write_text(re.sub(r"VERSION = \d+", f"VERSION = {self.version}", self.source.read_text()))
        with ThreadPoolExecutor(1) as pool:
            deployed = pool.submit(int if is_watched else self.own.deploy)
            milliseconds = self.response_ms(self.port, since, 0.02)
            deployed.result()
        return milliseconds

    def edit(self) -> None:
        rounds = range(self.options.rounds)
        restart = median(self.native_start_ms() for _ in rounds)
        row(f"{self.name}: edit to response with deploy, ms", median(self.edit_ms(False) for _ in rounds), restart)
        with started([self.own.euston, "--kubeconfig", self.own.kubeconfig, "deploy", "--watch"], self.own.project):
            self.edit_ms(True)
            row(f"{self.name}: edit to response with --watch, ms", median(self.edit_ms(True) for _ in rounds), restart)

    def start(self) -> None:
        self.port = self.own.deploy("--scale-to-zero=2s")
        own, peer = [], []
        for _ in range(self.options.rounds):
            self.wait_for_pods(0)
            time.sleep(1)
            peer.append(self.native_start_ms())
            sent = time.time()
            own.append(self.response_ms(self.port, time.perf_counter()))
            if state_at(self.port)["started"] < sent:
                raise RuntimeError("a process that was already running has served the request from zero")
            time.sleep(1)
        row(f"{self.name}: first response from zero, ms", median(own), median(peer))


def measure_application(name: str, options: Options, scratch: Path) -> None:
    adapter, entry, package, arguments = APPLICATIONS[name]
    project = shutil.copytree(PROJECTS / "process" / name, scratch / name)
    build = f"{{adapter = '{adapter}', entry = '{entry}', watch = ['{entry}']}}"
    (project / "euston.toml").write_text(f"edition = 2\nname = '{name}'\nbuild = {build}\nlimits.memory = '128Mi'\nrollout-check = false\n")
    if package:
        python = scratch / f"{name}.venv/bin/python"
        run([sys.executable, "-m", "venv", f"{name}.venv"], scratch)
        run([python, "-m", "pip", "install", "-r", "requirements.txt", package], project)
        peer = [str(python), "-m", *arguments.split()]
    else:
        run(["npm", "install"], project)
        peer = ["env", "PORT={}", "NODE_ENV=production", "node", entry]

    data = scratch / f"{name}.data"
    role = ["dev"] if options.dev else ["server", "--address=127.0.0.1", f"--peer-port={free_port()}", "--eviction-hard="]
    ports = [f"--api-port={free_port()}", f"--agent-port={free_port()}", "--ingress-http=off", "--ingress-https=off"]
    command: Command = [options.euston, *role, "--data-dir", data, *ports]
    with started(command, scratch) as pid:
        until("the cluster has a kubeconfig", (data / "kubeconfig").exists, 0.1)
        time.sleep(SETTLE_SECONDS)
        own = Cluster(options.euston, project, data / "kubeconfig", pid)
        benchmark = Benchmark(name, options, own, project / entry, peer, own.deploy())
        for part in ROWS:
            if part in options.rows:
                getattr(benchmark, part)()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("euston", type=lambda text: Path(text).resolve(), help="the binary to measure")
    parser.add_argument("--only", nargs="+", choices=APPLICATIONS, default=list(APPLICATIONS))
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS)
    parser.add_argument("--dev", action="store_true", help="use `euston dev` instead of `euston server`")
    parser.add_argument("--rounds", type=int, default=3, help="of blocking, edit and start, to take the median of")
    parser.add_argument("--copies", type=int, default=10, help="added pods, for idle")
    parser.add_argument("--requests", type=int, default=200_000, help="for level")
    parser.add_argument("--mebibytes", type=int, default=1024, help="for stream")
    options = parser.parse_args(namespace=Options())
    if min(options.rounds, options.copies, options.requests, options.mebibytes) < 1:
        parser.error("numbers must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for variable in ("RUST_BACKTRACE", "PYTHONDONTWRITEBYTECODE"):
        os.environ.pop(variable, None)
    os.environ["EUSTON_OPTIMIZED_ONLY"] = "true"
    print("| Measurement | Euston | Native | Ratio |\n| --- | --- | --- | --- |")
    with tempfile.TemporaryDirectory(prefix="euston-bench-") as scratch:
        os.environ["XDG_RUNTIME_DIR"] = scratch
        for name in options.only:
            measure_application(name, options, Path(scratch))


if __name__ == "__main__":
    main()
