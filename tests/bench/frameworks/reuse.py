#!/usr/bin/env python3
"""Compares reused sandboxes and key-value gets with earlier releases and `wasmtime serve`.

All servers get a second of load in each alternating round, with 128 requests per sandbox. The peer is tuned. A ratio is the median of
the rounds' ratios, with a bootstrap interval of 95 %. A get is compared with a request that only opens the bucket. CPU time is that of
the server and its node.
"""

import argparse
import random
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles

from measure import load
from run import Cluster
from servers import GUESTS, REUSED, absolute, euston_server, scratch_directory, wasmtime_server

# No training of the code's layout uses these two guests.
PARTS = ["backend", "spin-hello", "get"]
RATE = "requests per second"
Samples = dict[str, list[dict[str, float]]]


def deploy(cluster: Cluster, guest: str) -> tuple[int, int]:
    return cluster.pid, cluster.deploy(str(GUESTS / f"{guest}.wasm"), f"--sandbox-requests={REUSED}")


def alternate(targets: dict[str, tuple[int, int, str]], connections: int, rounds: int) -> Samples:
    """Loads each target for a second in each round. Every other round is reversed, and an additional first one is discarded."""
    samples: Samples = {name: [] for name in targets}
    for number in range(1 + rounds):
        for name in sorted(targets, reverse=number % 2 == 1):
            samples[name].append(load(*targets[name], 1, connections))
    return {name: own[1:] for name, own in samples.items()}


def interval(ratios: list[float]) -> str:
    """The median, with its bootstrap interval of 95 %."""
    generator = random.Random(0)
    low, *_, high = quantiles((median(generator.choices(ratios, k=len(ratios))) for _ in range(2000)), n=40)
    return f"{median(ratios):.2f} ({low:.2f} to {high:.2f})"


def report(title: str, samples: Samples) -> None:
    first = next(iter(samples.values()))
    print(f"\n| {title} | {' | '.join(first[0])} | the first row's rate over this one's |\n|{' --- |' * (len(first[0]) + 2)}")
    for name, own in samples.items():
        cells = " | ".join(f"{median(one[figure] for one in own):,.2f}" for figure in first[0])
        print(f"| {name} | {cells} | {interval([a[RATE] / b[RATE] for a, b in zip(first, own, strict=True)])} |", flush=True)


def reused(clusters: list[Cluster], wasmtime: Path, guest: str, rounds: int) -> None:
    targets = {one.euston.name: (*deploy(one, guest), "/") for one in clusters}
    scratch = clusters[0].project
    with wasmtime_server(wasmtime, guest, scratch, "-Wtimeout=300s") as limited, wasmtime_server(wasmtime, guest, scratch) as unlimited:
        targets |= {"wasmtime with a timeout": (*limited, "/"), "wasmtime": (*unlimited, "/")}
        report(guest, alternate(targets, 32, rounds))


def gets(clusters: list[Cluster], rounds: int) -> None:
    targets: dict[str, tuple[int, int, str]] = {}
    for cluster in clusters:
        server = deploy(cluster, "tally")
        load(*server, "/fill?bytes=16", 1, 1)
        targets |= {f"{cluster.euston.name} {path}": (*server, path) for path in ("/get", "/open")}
    for connections in (1, 32):
        report(f"connections: {connections}", alternate(targets, connections, rounds))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wasmtime", type=absolute)
    parser.add_argument("euston", type=absolute, nargs="+", help="the binary to measure, and then earlier releases")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--rounds", type=int, default=14)
    options = parser.parse_args()
    if len({path.name for path in options.euston}) < len(options.euston):
        parser.error("the binaries need different file names")
    with scratch_directory() as scratch, ExitStack() as servers:
        clusters = [servers.enter_context(euston_server(euston, scratch)) for euston in options.euston]
        for part in options.only:
            if part == "get":
                gets(clusters, options.rounds)
            else:
                reused(clusters, options.wasmtime, part, options.rounds)


if __name__ == "__main__":
    main()
