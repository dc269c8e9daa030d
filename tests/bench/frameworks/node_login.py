#!/usr/bin/env python3
"""Compares password hashes, signatures and gzip in a JavaScript pod with Node.js.

One request at a time checks a password, with bcrypt at cost 10 or the defaults of Argon2 and scrypt, derives SCRAM's key, signs a
token, or compresses a page. The figures are the medians of three rounds.
"""

import argparse
import os
import shutil
import signal
import tempfile
import time
from pathlib import Path
from statistics import median

from measure import Counters, free_port, responds, started, until
from run import PROJECTS, Cluster, row

# The number of logins in each round.
LOGINS = {"bcrypt": 5, "bcryptjs": 5, "argon2": 2, "scrypt": 5, "SCRAM": 50, "RS256": 30, "ES256": 100, "gzip": 200}
ROUNDS = 3


def milliseconds(pid: int, port: int, name: str) -> tuple[float, float]:
    """The latency and the CPU time of one login."""
    until(f"port {port} responds", lambda: responds(port, f"/{name}", b"true"), 0.1)
    cpu, start = Counters.of(pid).cpu_seconds, time.monotonic()
    if not all(responds(port, f"/{name}", b"true") for _ in range(LOGINS[name])):
        raise RuntimeError(f"port {port} has closed")
    scale = 1000 / LOGINS[name]
    return (time.monotonic() - start) * scale, (Counters.of(pid).cpu_seconds - cpu) * scale


def compare(euston: Path, scratch: Path) -> None:
    project, data = shutil.copytree(PROJECTS / "login", scratch / "login"), scratch / "data"
    with started([euston, "dev", "--data-dir", data, f"--api-port={free_port()}", f"--agent-port={free_port()}"], scratch) as pid:
        until("the cluster has a kubeconfig", (data / "kubeconfig").exists, 0.1)
        port, peer_port = Cluster(euston, project, data / "kubeconfig", pid).deploy(), free_port()
        with started(["node", "server.js", str(peer_port)], project) as peer:
            for name in LOGINS:
                rounds = [(milliseconds(pid, port, name), milliseconds(peer, peer_port, name)) for _ in range(ROUNDS)]
                for index, figure in enumerate(["latency", "CPU time"]):
                    row(f"{name}: {figure}, ms", *(median(one[side][index] for one in rounds) for side in (0, 1)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("euston", type=Path, help="the binary to measure")
    euston = parser.parse_args().euston.resolve()
    # Ends the servers, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ.pop("RUST_BACKTRACE", None)
    print("| Measurement | Euston | Node.js | Ratio |\n| --- | --- | --- | --- |")
    with tempfile.TemporaryDirectory(prefix="euston-bench-") as scratch:
        os.environ.update(EUSTON_OPTIMIZED_ONLY="true", XDG_RUNTIME_DIR=scratch)
        compare(euston, Path(scratch))


if __name__ == "__main__":
    main()
