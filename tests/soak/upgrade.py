#!/usr/bin/env python3
"""Upgrades three servers and two agents one at a time under load, as docs/upgrades.md describes.

Fails if a request or a write fails, an acknowledged write is lost, or a bare pod is destroyed. Needs root, iproute2 and
a C compiler.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from cluster import Cluster, Failure
from fencing import Fencing
from load import Load, remove_from_rotation
from network import isolate


def upgrade(old: Path, new: Path, directory: Path, agents_first: bool) -> None:
    cluster = Cluster(old, directory)
    fencing, load = Fencing(directory), Load(cluster)
    for machine in reversed(cluster.machines) if agents_first else cluster.machines:
        time.sleep(3)
        remove_from_rotation(machine)
        machine.stop(signal.SIGTERM)
        cluster.start(machine, new)
        cluster.converge()
        fencing.check()
        print(machine.name, dict(load.take_counts()))
    time.sleep(3)
    load.stop()
    load.check_writes()
    if load.errors:
        raise Failure(f"errors: {dict(load.errors)}")
    print(f"No request failed. All {len(load.acknowledged)} acknowledged writes are on every server.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path, help="a released euston binary")
    parser.add_argument("new", type=Path, help="the binary to upgrade to")
    parser.add_argument("--agents-first", action="store_true")
    arguments = parser.parse_args()
    isolate()
    directory = Path(tempfile.mkdtemp(prefix="euston-upgrade-"))
    print(f"logs in {directory}")
    try:
        upgrade(arguments.old.resolve(), arguments.new.resolve(), directory, arguments.agents_first)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
