#!/usr/bin/env python3
"""Deploys again and again on three servers and an agent, and fails unless memory, disk use and descriptors level off.

Events and unused blobs are kept for an hour, so only the time after the first 90 minutes is judged. Needs root.
"""

import argparse
import http.client
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path

from cluster import GUESTS, NODE_PORT, REQUEST_ERRORS, Failure, wait_for
from network import isolate, run

MACHINES = {"s1": "127.0.0.2", "s2": "127.0.0.3", "s3": "127.0.0.4", "w1": "127.0.0.5"}
FILLING_SECONDS = 90 * 60
SAMPLE_EVERY, NEW_PROGRAM_EVERY, NEW_NAME_EVERY = 20, 10, 50
# The growth from the first to the second half of the judged time that counts as noise.
NOISE = {"memory": 4.0, "disk": 8.0, "descriptors": 8.0}
# These fill for longer than the run, and have limits in MiB instead: the log until a snapshot, and the cache of compiled code.
LIMITED = {"store/log": 192, "shared-code": 4096}

# By machine and resource; sizes are in MiB.
Sample = dict[tuple[str, str], float]


def start(binary: Path, directory: Path, name: str) -> int:
    role = "server" if name.startswith("s") else "agent"
    command = [str(binary), role, "--name", name, "--address", MACHINES[name], "--data-dir", f"{directory}/{name}", "--eviction-hard", ""]
    # With the default, the nodes' caches would still be filling at the end.
    command += ["--image-disk", "64Mi"]
    if role == "server":
        command += ["--backup-to", f"{directory}/backups", "--backup-interval", "4m", "--backup-keep", "2"]
    if name != "s1":
        command += ["--join" if role == "server" else "--server", f"https://{MACHINES['s1']}:6443", "--token", f"{directory}/s1/tokens/{role}"]
    with (directory / f"{name}.log").open("wb") as log:
        pid = subprocess.Popen(command, stdout=log, stderr=log).pid
    wait_for(name, lambda: None if "Ctrl-C" in (directory / f"{name}.log").read_text() else "not ready")
    return pid


def disk_use(directory: Path) -> float:
    blocks = 0
    for parent, directories, files in os.walk(directory):
        for entry in directories + files:
            with suppress(FileNotFoundError):
                blocks += Path(parent, entry).lstat().st_blocks
    return blocks / 2048


def measure(directory: Path, name: str, pid: int) -> Sample:
    """Adds up the machine's main process and its node's."""
    nodes = subprocess.run(["pgrep", "--parent", str(pid), "--exact", "euston-node"], capture_output=True, text=True, check=False)
    processes = [Path("/proc", one) for one in [str(pid), *nodes.stdout.split()]]
    memory = sum(int((one / "status").read_text().split("RssAnon:")[1].split()[0]) for one in processes)
    disk = disk_use(directory / name)
    for part, limit in LIMITED.items():
        size = disk_use(directory / name / part)
        if size > limit:
            raise Failure(f"{part} of {name} has {size:.0f} MiB")
        disk -= size
    descriptors = sum(len(os.listdir(one / "fd")) for one in processes)
    return {(name, "memory"): memory / 1024, (name, "disk"): disk, (name, "descriptors"): descriptors}


def growing(samples: list[Sample]) -> list[str]:
    """Compares minima, because backups and compaction cause peaks."""
    halves = samples[: len(samples) // 2], samples[len(samples) // 2 :]
    lows = {key: [min(sample[key] for sample in half) for half in halves] for key in samples[0]}
    return [f"{what} of {name} from {first:.0f} to {last:.0f}" for (name, what), (first, last) in lows.items() if last - first > NOISE[what]]


def send_requests(results: Counter[str]) -> None:
    while True:
        for host in MACHINES.values():
            time.sleep(0.25)
            try:
                with closing(http.client.HTTPConnection(host, NODE_PORT, timeout=30)) as connection:
                    connection.request("GET", "/")
                    results[str(connection.getresponse().status)] += 1
            except REQUEST_ERRORS as error:
                results[repr(error)] += 1


def deploy(binary: Path, directory: Path, number: int) -> None:
    def euston(*arguments: str) -> None:
        command = [str(binary), *arguments, "--kubeconfig", f"{directory}/s1/kubeconfig"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=330, check=False)
        if done.returncode:
            raise Failure(f"deployment {number}: {done.stderr}")

    program = directory / "web.wasm"
    # It has 1 MiB, so that the caches fill in time.
    custom_section = b"\x00\x82\x80\x40\x01n" + (number // NEW_PROGRAM_EVERY).to_bytes(1 << 20, "big")
    program.write_bytes((GUESTS / "hello.wasm").read_bytes() + custom_section)
    euston("deploy", str(program), "--name", "web", "--node-port", str(NODE_PORT), "--env", f"NAME={number}")
    if number % NEW_NAME_EVERY == 0:
        euston("deploy", str(program), "--name", f"web-{number}")
        euston("app", "delete", f"web-{number}", "--yes")


def check(binary: Path, directory: Path, deployments: int, minutes: float) -> None:
    run("ip", "link", "set", "lo", "up")
    pids = {name: start(binary, directory, name) for name in MACHINES}
    deploy(binary, directory, 0)
    results: Counter[str] = Counter()
    judged: list[Sample] = []
    began = time.monotonic()
    print(f"deployments, minutes, and for each of {', '.join(MACHINES)}: anonymous memory and disk without log and code in MiB, descriptors")
    for number in range(1, deployments + 1):
        time.sleep(max(0, began + number * minutes * 60 / deployments - time.monotonic()))
        deploy(binary, directory, number)
        if number == SAMPLE_EVERY:
            threading.Thread(target=send_requests, args=[results], daemon=True).start()
        if number % SAMPLE_EVERY == 0:
            sample = {key: value for name, pid in pids.items() for key, value in measure(directory, name, pid).items()}
            elapsed = time.monotonic() - began
            print(f"{number:5} {elapsed / 60:4.0f}", *(f"{value:5.0f}" for value in sample.values()))
            if elapsed > FILLING_SECONDS:
                judged.append(sample)
    print(f"responses: {dict(results)}")
    if len(judged) < 10:
        raise Failure("the run is too short to judge")
    if grown := growing(judged):
        raise Failure(f"still growing: {'; '.join(grown)}")
    if set(results) != {"200"}:
        raise Failure("requests failed")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--deployments", type=int, default=2760)
    parser.add_argument("--minutes", type=float, default=125)
    arguments = parser.parse_args()
    isolate()
    directory = Path(tempfile.mkdtemp(prefix="euston-growth-"))
    print(f"logs in {directory}")
    try:
        check(arguments.binary.resolve(), directory, arguments.deployments, arguments.minutes)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
