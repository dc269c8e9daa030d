#!/usr/bin/env python3
"""Upgrades three servers and two agents one at a time under load, as docs/operations/upgrades.md describes.

Fails if a request or a write fails, an acknowledged write is lost, a bare pod is destroyed, or replicated data is on too
early or off afterwards. Needs root, iproute2 and a C compiler.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from cluster import PODS, Cluster, Failure
from fencing import Fencing
from load import Load, remove_from_rotation
from network import isolate
from sqlite_upgrade import SqliteUpgrade


def tolerate_restart(cluster: Cluster, pod: str) -> None:
    """A leader of commit 2145b01f evicts the pods of a stopped node as soon as their tolerations allow."""
    tolerations = [
        {"key": f"node.kubernetes.io/{taint}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
        for taint in ["not-ready", "unreachable"]
    ]
    status, body = cluster.request(cluster.servers[0], "PATCH", f"{PODS}/{pod}", {"spec": {"tolerations": tolerations}})
    if status != 200:
        raise Failure(f"PATCH {pod}: {status} {body}")


def upgrade(old: Path, new: Path, directory: Path) -> None:
    cluster = Cluster(old, directory)
    sqlite = SqliteUpgrade(cluster, new)
    fencing, load = Fencing(directory), Load(cluster)
    for machine in cluster.machines:
        tolerate_restart(cluster, f"bare-{machine.name}")
    for machine in cluster.machines:
        time.sleep(3)
        remove_from_rotation(machine)
        machine.stop(signal.SIGTERM)
        cluster.start(machine, new)
        cluster.converge()
        fencing.check()
        sqlite.check(is_finished=machine is cluster.machines[-1])
        print(machine.name, dict(load.take_counts()))
    time.sleep(3)
    load.stop()
    load.check_writes()
    sqlite.check_replication()
    if load.errors:
        raise Failure(f"errors: {dict(load.errors)}")
    print(f"No request failed. All {len(load.acknowledged)} acknowledged writes are on every server.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path, help="a released euston binary")
    parser.add_argument("new", type=Path, help="the binary to upgrade to")
    arguments = parser.parse_args()
    isolate()
    directory = Path(tempfile.mkdtemp(prefix="euston-upgrade-"))
    print(f"logs in {directory}")
    try:
        upgrade(arguments.old.resolve(), arguments.new.resolve(), directory)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
