#!/usr/bin/env python3
"""Compares quiet applications with a separate process, beside a flood from another namespace.

`wrk -c2000` floods handlers, resident servers, socket servers or static sites. One pod of each kind in another namespace, and `wasmtime
serve` as the separate process, each get one request at a time with pauses of up to 30 ms. They start 2 s into the flood. With
`--entry`, the flood enters through an agent without pods, and quiet clients use both nodes. Each binary has its own server, the
binaries alternate, and each cell is a median.
"""

import argparse
import http.client
import random
import re
import resource
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median, quantiles
from typing import NamedTuple

from measure import free_port, run, started, until
from run import Cluster
from servers import AGENT_ADDRESS, AGENT_NAME, GUESTS, absolute, euston_agent, euston_server, scratch_directory, wasmtime_server

# The guest, its flags, and the path of a request.
KINDS: dict[str, tuple[str, list[str], str]] = {
    "handler": ("hello", [], "/"),
    "resident": ("resident", [], "/count"),
    "socket": ("echo-server", ["--port=3000"], "/"),
}
SITE = "site"
PAUSE_SECONDS_MAX = 0.03
WARM_UP_SECONDS = 2


class Target(NamedTuple):
    port: int
    path: str
    host: str = "127.0.0.1"
    address: str = "127.0.0.1"


class Subject(NamedTuple):
    cluster: Cluster
    gateway: int | None
    quiet: list[Target]


def deploy(cluster: Cluster, kind: str, namespace: str, pods: int, gateway: int | None) -> Target:
    if kind == SITE:
        source, flags, path = cluster.project / SITE, list[str](), "/"
        source.mkdir(exist_ok=True)
        (source / "index.html").write_text("x" * 1000)
        if not (source / "euston.toml").exists():
            run([cluster.euston, "init"], source)
    else:
        guest, flags, path = KINDS[kind]
        source = GUESTS / f"{guest}.wasm"
    port = cluster.deploy(str(source), f"--name={kind}", f"--namespace={namespace}", f"--replicas={pods}", *flags)
    if gateway is None:
        return Target(port, path)
    host, service_port = f"{kind}.{namespace}.test", kubectl(cluster, "get", "service", kind, "-n", namespace, "-ojsonpath={.spec.ports[0].port}")
    kubectl(cluster, "delete", "ingress", kind, "-n", namespace, "--ignore-not-found")
    kubectl(cluster, "create", "ingress", kind, "-n", namespace, f"--rule={host}/*={kind}:{service_port}")
    time.sleep(WARM_UP_SECONDS)
    return Target(gateway, path, host)


def kubectl(cluster: Cluster, *arguments: str) -> str:
    return run(["kubectl", "--kubeconfig", cluster.kubeconfig, *arguments], cluster.project)


def remove(cluster: Cluster, namespace: str) -> None:
    kubectl(cluster, "delete", "deployments,services,ingresses", "--all", "-n", namespace)
    until("the pods have ended", lambda: not kubectl(cluster, "get", "pods", "-oname", "-n", namespace), 0.2)


def flood(target: Target, connections: int, seconds: int, closes: bool) -> float:
    """The successful requests per second."""
    port, path, host, address = target
    headers = [f"-HHost: {host}", *(["-HConnection: close"] if closes else [])]
    report = run(["wrk", "-t1", *headers, f"-c{connections}", f"-d{seconds}s", "--timeout=30s", f"http://{address}:{port}{path}"], Path.cwd())
    sent, refused = (sum(map(int, re.findall(pattern, report))) for pattern in (r"(\d+) requests in", r"3xx responses: (\d+)"))
    return (sent - refused) / seconds


def p99_ms(target: Target, seconds: int, closes: bool) -> float:
    port, path, host, address = target
    time.sleep(WARM_UP_SECONDS)
    end, samples = time.monotonic() + seconds, list[float]()
    with closing(http.client.HTTPConnection(address, port, timeout=60)) as connection:
        while (sent := time.monotonic()) < end or len(samples) < 2:
            connection.request("GET", path, headers={"Host": host})
            response = connection.getresponse()
            body = response.read()
            samples.append((time.monotonic() - sent) * 1000)
            if closes:
                connection.close()
            if response.status != 200:
                raise RuntimeError(f"a quiet application returned {response.status} {body!r}")
            time.sleep(random.uniform(0, PAUSE_SECONDS_MAX))
    return quantiles(samples, n=100, method="inclusive")[98]


def start(euston: Path, scratch: Path, options: argparse.Namespace, stack: ExitStack) -> Subject:
    gateway = free_port() if options.gateway else None
    cluster = stack.enter_context(euston_server(euston, scratch, gateway))
    kubectl(cluster, "create", "namespace", "flood")
    quiet = [deploy(cluster, kind, "default", 1, gateway) for kind in options.quiet]
    if options.entry:
        stack.enter_context(euston_agent(cluster, gateway))
        until("the second node is Ready", lambda: kubectl(cluster, "get", "nodes").count(" Ready ") == 2, 0.2)
        kubectl(cluster, "cordon", AGENT_NAME)
        quiet += [one._replace(address=AGENT_ADDRESS) for one in quiet]
    return Subject(cluster, gateway, quiet)


def sample(target: Target, quiet: list[Target], options: argparse.Namespace) -> list[float]:
    """The flood's rate, each quiet p99, and the highest ratio of one to the first."""
    if options.entry:
        target = target._replace(address=AGENT_ADDRESS)
    with ExitStack() as loops, ThreadPoolExecutor(len(quiet)) as pool:
        for _ in range(options.loops):
            loops.enter_context(started(["sh", "-c", "while :; do :; done"], Path.cwd()))
        probes = [pool.submit(p99_ms, one, options.seconds, options.quiet_close) for one in quiet]
        rate = flood(target, options.connections, WARM_UP_SECONDS + options.seconds, options.close)
        times = [probe.result() for probe in probes]
    # The node drops the flood's last requests, which must not slow the next sample.
    time.sleep(1)
    return [rate, *times, max(times[1:]) / times[0]]


def compare(subjects: list[Subject], control: Target, kind: str, pods: int, options: argparse.Namespace) -> None:
    cases = [(deploy(one.cluster, kind, "flood", pods, one.gateway), [control, *one.quiet]) for one in subjects]
    rounds = [[sample(target, quiet, options) for target, quiet in cases] for _ in range(options.rounds)]
    for subject, samples in zip(subjects, zip(*rounds)):
        rate, *rest = (median(column) for column in zip(*samples))
        cells = " | ".join(f"{value:.1f}" for value in rest)
        print(f"| {subject.cluster.euston.name} | {kind} | {pods} | {rate:,.0f} | {cells} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wasmtime", type=absolute)
    parser.add_argument("euston", type=absolute, nargs="+", help="the binaries to compare")
    parser.add_argument("--floods", nargs="+", choices=[*KINDS, SITE], default=[*KINDS, SITE])
    parser.add_argument("--quiet", nargs="+", choices=KINDS, default=list(KINDS), help="version 0.3.0 has only handlers")
    parser.add_argument("--loops", type=int, default=0, help="processes that compute during each flood")
    parser.add_argument("--close", action="store_true", help="the flood opens a connection for each request")
    parser.add_argument("--quiet-close", action="store_true", help="so do the quiet clients")
    parser.add_argument("--gateway", action="store_true", help="all clients use Ingresses instead of node ports")
    parser.add_argument("--entry", action="store_true", help="the flood enters through a second node, and the quiet clients through both")
    parser.add_argument("--rounds", type=int, default=1, help="the binaries alternate, and each cell is a median")
    parser.add_argument("--pods", nargs="+", type=int, default=[1, 20, 100])
    parser.add_argument("--connections", type=int, default=2000)
    parser.add_argument("--seconds", type=int, default=10)
    options = parser.parse_args()
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    columns = [*options.quiet, *(f"remote {kind}" for kind in options.quiet if options.entry)]
    print(f"| Binary | Flood | Pods | Requests/s | p99, ms: process | {' | '.join(columns)} | Worst ratio |\n|{' --- |' * (6 + len(columns))}")
    with scratch_directory() as scratch, wasmtime_server(options.wasmtime, "hello", scratch) as (_, control), ExitStack() as stack:
        subjects = [start(euston, scratch, options, stack) for euston in options.euston]
        for kind in options.floods:
            for pods in options.pods:
                compare(subjects, Target(control, "/"), kind, pods, options)
            for subject in subjects:
                remove(subject.cluster, "flood")


if __name__ == "__main__":
    main()
