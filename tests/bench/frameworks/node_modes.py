#!/usr/bin/env python3
"""Compares Hono as a process, as a handler and under Node.js.

Each gets 32 connections in turn. The figures are the medians of five rounds of 2 s.
"""

import argparse
import os
import shutil
import signal
import tempfile
from pathlib import Path
from statistics import median

from measure import free_port, load, responds, run, started, until
from run import BODY, PATH, PROJECTS, Cluster

ROUNDS = 5
SECONDS = 2


def compare(euston: Path, earlier: Path | None, scratch: Path) -> None:
    builds = [("process", euston, ""), ("handler", euston, 'sandbox.mode = "handler"\n')]
    if earlier:
        builds.append(("earlier", earlier.resolve(), ""))
    data = scratch / "data"
    with started([euston, "dev", "--data-dir", data, f"--api-port={free_port()}", f"--agent-port={free_port()}"], scratch) as pid:
        until("the cluster has a kubeconfig", (data / "kubeconfig").exists, 0.1)
        servers = {}
        for name, builder, setting in builds:
            project = shutil.copytree(PROJECTS / "hono", scratch / name)
            run([builder, "init"], project)
            (project / "euston.toml").write_text(setting + (project / "euston.toml").read_text())
            servers[name] = (pid, Cluster(builder, project, data / "kubeconfig", pid).deploy())
        peer_port = free_port()
        with started(["node", "serve.mjs", str(peer_port)], scratch / "process") as peer:
            servers["Node.js"] = (peer, peer_port)
            for server, port in servers.values():
                until(f"port {port} responds", lambda: responds(port, PATH, BODY), 0.1)
                load(server, port, PATH, SECONDS)
            rounds = [{name: load(*server, PATH, SECONDS) for name, server in servers.items()} for _ in range(ROUNDS)]
    print(f"| Measurement | {' | '.join(servers)} |\n|{' --- |' * (len(servers) + 1)}")
    for figure in rounds[0]["process"]:
        values = (f"{median(one[name][figure] for one in rounds):,.2f}" for name in servers)
        print(f"| {figure} | {' | '.join(values)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("euston", type=Path, help="the binary to measure")
    parser.add_argument("--earlier", type=Path, help="an earlier release, whose build runs on the same cluster")
    options = parser.parse_args()
    # Ends the servers, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ.pop("RUST_BACKTRACE", None)
    with tempfile.TemporaryDirectory(prefix="euston-bench-") as scratch:
        os.environ.update(EUSTON_OPTIMIZED_ONLY="true", XDG_RUNTIME_DIR=scratch)
        compare(options.euston.resolve(), options.earlier, Path(scratch))


if __name__ == "__main__":
    main()
