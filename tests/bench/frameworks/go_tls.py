#!/usr/bin/env python3
"""Compares a download over TLS from a Go server, in a pod and natively on one thread.

curl downloads 1 GiB with AES-128-GCM. The figures are the medians of five alternating rounds.
"""

import argparse
import os
import shutil
import time
from dataclasses import replace
from pathlib import Path
from statistics import median

from measure import Counters, free_port, run, started
from run import row
from servers import START_SECONDS, absolute, euston_server, scratch_directory

SOURCE = Path(__file__).resolve().parents[2] / "frameworks/go"
SETTINGS = "edition = 2\nname = 'download'\nport = 8080\nprotocol = 'tcp'\nbuild = {adapter = 'go', entry = '.'}\n"
PARTS_PER_MIB = 16


def download(pid: int, port: int, mebibytes: int) -> dict[str, float]:
    url = f"https://127.0.0.1:{port}/?{mebibytes * PARTS_PER_MIB}"
    flags = ["-fsSk", "--http1.1", "--tls13-ciphers", "TLS_AES_128_GCM_SHA256", "-o", os.devnull, "-w", "%{size_download} %{time_total}"]
    before = Counters.of(pid)
    size, seconds = run(["curl", *flags, url], Path.cwd()).split()
    after = Counters.of(pid)
    if int(size) != mebibytes << 20:
        raise RuntimeError(f"{size} bytes of {mebibytes} MiB arrived")
    return {
        "MiB/s": mebibytes / float(seconds),
        "CPU time per MiB, ms": (after.cpu_seconds - before.cpu_seconds) * 1000 / mebibytes,
        "context switches per MiB": (after.context_switches - before.context_switches) / mebibytes,
    }


def compare(euston: Path, rounds: int, mebibytes: int, scratch: Path) -> None:
    project, port = shutil.copytree(SOURCE / "download", scratch / "download"), free_port()
    shutil.copy(SOURCE / "go.mod", project)
    (project / "euston.toml").write_text(SETTINGS)
    run(["go", "build", "-o", scratch / "native", "."], project)
    with euston_server(euston, scratch) as cluster, started(["env", f"PORT={port}", "GOMAXPROCS=1", scratch / "native"], scratch) as peer:
        sides = [(cluster.pid, replace(cluster, project=project).deploy()), (peer, port)]
        time.sleep(START_SECONDS)
        results = [[download(*side, mebibytes) for side in sides] for _ in range(rounds + 1)][1:]
    for figure in results[0][0]:
        row(f"download over TLS: {figure}", *(median(one[side][figure] for one in results) for side in (0, 1)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("euston", type=absolute, help="the binary to measure")
    parser.add_argument("--rounds", type=int, default=5, help="to take the median of")
    parser.add_argument("--mebibytes", type=int, default=1024, help="of one download")
    options = parser.parse_args()
    if min(options.rounds, options.mebibytes) < 1:
        parser.error("numbers must be at least 1")
    os.environ["EUSTON_OPTIMIZED_ONLY"] = "true"
    print("| Measurement | Euston | Native | Ratio |\n| --- | --- | --- | --- |")
    with scratch_directory() as scratch:
        compare(options.euston, options.rounds, options.mebibytes, scratch)


if __name__ == "__main__":
    main()
