#!/usr/bin/env python3
"""Upgrades three servers and two agents one at a time under load, as docs/operations/upgrades.md describes.

Fails if a request or a write fails, an acknowledged write is lost, a bare pod is destroyed, a password is lost, or replicated data is on too
early or off afterwards. It checks `euston status` as the soak run does. Needs root, iproute2, mkfs.ext4 and a C compiler.
"""

import argparse
import random
import signal
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from bank import Bank
from cluster import PODS, Cluster, Failure, remove_files, wait_for
from fencing import Fencing
from health import Health
from load import Load, remove_from_rotation
from network import isolate
from private_upgrade import PrivateUpgrade
from sqlite_upgrade import SqliteUpgrade
from storage import StorageFaults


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
    # Releases before 0.3.0 have no passwords.
    has_passwords = not subprocess.check_output([old, "--version"], text=True, timeout=30).split()[1].startswith(("0.1.", "0.2."))
    private = PrivateUpgrade(cluster, old, new) if has_passwords else None
    fencing, load = Fencing(directory), Load(cluster)
    bank = Bank(cluster) if sqlite.had_replication else None
    health = Health(cluster, new, ["web", "ledger", "bank"] if bank else ["web", "ledger"])
    storage = StorageFaults(cluster, health, load, bank, random.Random(0)) if bank else None
    for machine in cluster.machines:
        tolerate_restart(cluster, f"bare-{machine.name}")
    for machine in cluster.machines:
        # The status needs one upgraded server.
        if machine is not cluster.machines[0]:
            wait_for(f"permission to stop {machine.name}", partial(health.objection, machine))
        remove_from_rotation(machine)
        health.stop(machine, signal.SIGTERM)
        if storage is not None and machine.is_server:
            storage.check_running_servers()
        cluster.start(machine, new)
        cluster.converge()
        fencing.check()
        sqlite.check(is_finished=machine is cluster.machines[-1])
        if bank is not None:
            bank.check()
        if private is not None:
            private.check()
        health.check()
        print(machine.name, dict(load.take_counts()))
    if private is not None:
        private.check_rollback()
    time.sleep(3)
    load.stop()
    load.check_writes()
    sqlite.check_replication()
    if load.errors:
        raise Failure(f"errors: {dict(load.errors)}")
    print(health.summary())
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
    remove_files(directory)


if __name__ == "__main__":
    main()
