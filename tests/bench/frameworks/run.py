#!/usr/bin/env python3
"""Compares FastAPI with uvicorn, Hono with Node.js and static files with nginx.

It needs 5 GB of memory. The applications of tests/frameworks/bench run in handler mode, each in a new `euston dev`. Their route
converts a parameter and returns JSON. Each peer is one process without an access log: uvicorn with uvloop and httptools,
`@hono/node-server`, and nginx with `sendfile`.

- Rates and costs are the medians of alternating rounds of wrk with 32 connections, after a warm-up. Counters are those of the server's
  process, which for Euston is the whole cluster and may use every core.
- A first response is that of a Deployment at zero whose node has its compiled code, or of a peer's new process whose files are in the
  page cache. It is the median of three.
- Memory is the PSS, 5 s after the last request: the cluster's growth from empty to `--copies` replicas, with the image and its code, or
  the sum of as many processes.
"""

import argparse
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from measure import Command, free_port, load, memory_mib, responds, run, started, until

PROJECTS = Path(__file__).resolve().parents[2] / "frameworks/bench"
PARTS = ["fastapi", "hono", "static"]
PATH = "/items/7?name=oat"
BODY = b'{"id":7,"name":"oat"}'
STATIC_FILES = {"index.html": 1_000, "large.bin": 100_000}
UVICORN = "uvicorn[standard]==0.58.0"
# Longer than a sandbox stays idle.
SETTLE_SECONDS = 5

NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    sendfile on;
    tcp_nopush on;
    keepalive_requests 1000000;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server { listen 127.0.0.1:%d; root static; }
}
"""


class Options(argparse.Namespace):
    euston: Path
    only: list[str]
    seconds: int
    rounds: int
    copies: int


@dataclass(frozen=True)
class Cluster:
    """A `euston dev` for one project."""

    euston: Path
    project: Path
    kubeconfig: Path
    pid: int

    def ask(self, *arguments: str) -> str:
        return run([self.euston, "--kubeconfig", self.kubeconfig, *arguments], self.project)

    def deploy(self, *flags: str) -> int:
        """Returns the application's port."""
        return int(self.ask("deploy", "--timeout=10m", *flags).strip().rstrip("/").rpartition(":")[2])

    def wait_for_pods(self, count: int) -> None:
        def has_them() -> bool:
            (app,) = json.loads(self.ask("app", "list", "-o", "json"))
            return bool(app["ready"] == app["replicas"] == count)

        until(f"the application has {count} pods", has_them, 0.5)


@contextmanager
def cluster(euston: Path, project: Path) -> Iterator[Cluster]:
    run([euston, "init"], project)
    settings = project / "euston.toml"
    if "adapter" in (text := settings.read_text()):
        settings.write_text(f'sandbox.mode = "handler"\n{text}')
    data = project.with_suffix(".data")
    ports = [f"--api-port={free_port()}", f"--agent-port={free_port()}"]
    with started([euston, "dev", "--data-dir", data, *ports], project.parent) as pid:
        until("the cluster has a kubeconfig", (data / "kubeconfig").exists, 0.1)
        time.sleep(2)
        yield Cluster(euston, project, data / "kubeconfig", pid)


def row(name: str, own: float, peer: float) -> None:
    ratio = f"{own / peer:.3f}" if peer else ""
    print(f"| {name} | {own:,.2f} | {peer:,.2f} | {ratio} |", flush=True)


def compare_load(options: Options, name: str, servers: list[tuple[int, int]], path: str, body: bytes) -> None:
    """`servers` are the process ID and the port of Euston and of its peer."""
    for pid, port in servers:
        until(f"port {port} responds", lambda: responds(port, path, body), 0.1)
        load(pid, port, path, options.seconds)
    rounds = [[load(pid, port, path, options.seconds) for pid, port in servers] for _ in range(options.rounds)]
    for figure in rounds[0][0]:
        row(f"{name}: {figure}", *(median(one[side][figure] for one in rounds) for side in (0, 1)))


def first_response_ms(port: int, since: float) -> float:
    until(f"port {port} responds", lambda: responds(port, PATH, BODY), 0.002)
    return (time.perf_counter() - since) * 1000


def compare_memory(options: Options, name: str, own: Cluster, port: int, empty_mib: float, peer: Callable[[int], Command]) -> None:
    own.ask("app", "scale", str(options.copies))
    own.wait_for_pods(options.copies)
    # Connections are spread over the pods, so nearly every one has then served a request.
    for _ in range(5 * options.copies):
        first_response_ms(port, 0)
    time.sleep(SETTLE_SECONDS)
    own_mib = memory_mib(own.pid)
    with ExitStack() as processes:
        pids = []
        for _ in range(options.copies):
            peer_port = free_port()
            pids.append(processes.enter_context(started(peer(peer_port), own.project)))
            first_response_ms(peer_port, 0)
        time.sleep(SETTLE_SECONDS)
        peer_mib = sum(map(memory_mib, pids))
        # All at once; one after the other takes long.
        for pid in pids:
            os.kill(pid, signal.SIGTERM)
    row(f"{name}: memory of {options.copies} idle copies, MiB", own_mib - empty_mib, peer_mib)
    row(f"{name}: the same with the whole cluster, MiB", own_mib, peer_mib)


def compare_start(options: Options, name: str, own: Cluster, peer: Callable[[int], Command]) -> None:
    own.ask("app", "scale", "1")
    port = own.deploy("--no-build", "--scale-to-zero=2s")
    own_ms, peer_ms = [], []
    for _ in range(options.rounds):
        own.wait_for_pods(0)
        time.sleep(1)
        peer_port, since = free_port(), time.perf_counter()
        with started(peer(peer_port), own.project):
            peer_ms.append(first_response_ms(peer_port, since))
        own_ms.append(first_response_ms(port, time.perf_counter()))
        # The request starts a pod, which the next round must not miss.
        time.sleep(2)
    row(f"{name}: first response from zero, ms", median(own_ms), median(peer_ms))


def compare_application(options: Options, name: str, project: Path, peer: Callable[[int], Command]) -> None:
    with cluster(options.euston, project) as own:
        empty_mib = memory_mib(own.pid)
        port, peer_port = own.deploy(), free_port()
        with started(peer(peer_port), project) as pid:
            compare_load(options, name, [(own.pid, port), (pid, peer_port)], PATH, BODY)
        compare_memory(options, name, own, port, empty_mib, peer)
        compare_start(options, name, own, peer)


def fastapi(options: Options, scratch: Path) -> None:
    project = shutil.copytree(PROJECTS / "fastapi", scratch / "fastapi")
    python = scratch / "venv/bin/python"
    run([sys.executable, "-m", "venv", "venv"], scratch)
    run([python, "-m", "pip", "install", "-r", "requirements.txt", UVICORN], project)
    uvicorn: Command = [python, "-m", "uvicorn", "app:app", "--log-level=warning"]
    compare_application(options, "FastAPI, uvicorn", project, lambda port: [*uvicorn, f"--port={port}"])


def hono(options: Options, scratch: Path) -> None:
    project = shutil.copytree(PROJECTS / "hono", scratch / "hono")
    run(["npm", "install"], project)
    compare_application(options, "Hono, Node.js", project, lambda port: ["node", "serve.mjs", str(port)])


def static(options: Options, scratch: Path) -> None:
    project, peer_port = scratch / "static", free_port()
    project.mkdir()
    for file, size in STATIC_FILES.items():
        (project / file).write_bytes(os.urandom(size))
    (scratch / "nginx.conf").write_text(NGINX % peer_port)
    nginx: Command = ["nginx", "-p", scratch, "-c", "nginx.conf", "-e", "stderr"]
    with cluster(options.euston, project) as own, started(nginx, scratch) as pid:
        servers = [(own.pid, own.deploy()), (pid, peer_port)]
        for file, size in STATIC_FILES.items():
            compare_load(options, f"{size // 1000} KB file, nginx", servers, f"/{file}", (project / file).read_bytes())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("euston", type=lambda text: Path(text).resolve(), help="the binary to measure")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--seconds", type=int, default=3, help="of load in each round")
    parser.add_argument("--rounds", type=int, default=3, help="to take the median of")
    parser.add_argument("--copies", type=int, default=100, help="idle copies of each application")
    options = parser.parse_args(namespace=Options())
    if min(options.seconds, options.rounds, options.copies) < 1:
        parser.error("numbers must be at least 1")
    # Ends the servers, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ.pop("RUST_BACKTRACE", None)
    os.environ["EUSTON_OPTIMIZED_ONLY"] = "true"
    print("| Measurement | Euston | Peer | Ratio |\n| --- | --- | --- | --- |")
    with tempfile.TemporaryDirectory(prefix="euston-bench-") as scratch:
        # Where `euston dev` records its session; keeps that out of the user's own.
        os.environ["XDG_RUNTIME_DIR"] = scratch
        for part in (fastapi, hono, static):
            if part.__name__ in options.only:
                part(options, Path(scratch))


if __name__ == "__main__":
    main()
