#!/usr/bin/env python3
"""Runs three servers and two agents under load and random faults. Needs root, iproute2, pkill, mkfs.ext4, libfaketime and a C compiler.

Fails if an acknowledged write, an accepted event, or retained or live data is lost, a database returns stale or inconsistent rows, a
row and its event do not commit together, a StatefulSet pod runs twice,
a bare pod is destroyed, a process exits, or the cluster does not recover from a fault or a recovery
procedure, or `euston status` contradicts what applications experience. Reports failed requests and needless pod replacements.
"""

import argparse
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from pathlib import Path

from applications import deploy
from bank import Bank
from cluster import Cluster, Failure, Machine, remove_files
from event_load import Events
from fencing import Fencing
from greedy import Greedy
from health import PROBES, Health
from host import HostFaults
from load import Load, remove_from_rotation
from network import DROP, isolate
from runbooks import Runbooks
from storage import StorageFaults

COLUMNS = ["rounds", "writes", "failed writes", "requests", "failed requests", "replaced", "needlessly"]


class Faults:
    """Each fault returns the machines whose pods may be replaced because of it."""

    def __init__(self, cluster: Cluster, binary: Path, dice: random.Random) -> None:
        self.cluster, self.binary, self.dice = cluster, binary, dice

    def all(self) -> dict[str, Callable[[], list[Machine]]]:
        return {
            "kill": self.kill,
            "restart": self.restart,
            "node crash": self.node_crash,
            "reload": self.reload,
            "pause": self.pause,
            "partition": self.partition,
            "quorum loss": self.quorum_loss,
            "delay": lambda: self.delay() + self.hold(),
            "slow disks": lambda: self.slow_disks() + self.hold(),
            "delay, kill": lambda: self.delay() + self.kill(),
            "slow disks, kill": lambda: self.slow_disks() + self.kill(),
        }

    def hold(self) -> list[Machine]:
        time.sleep(self.dice.uniform(3, 25))
        return []

    def victim(self) -> Machine:
        machine = self.dice.choice(self.cluster.machines)
        machine.down = True
        return machine

    def kill(self) -> list[Machine]:
        machine = self.victim()
        machine.stop(signal.SIGKILL)
        self.hold()
        return [machine]

    def restart(self) -> list[Machine]:
        machine = self.victim()
        remove_from_rotation(machine)
        machine.stop(signal.SIGTERM)
        time.sleep(3)
        return []

    def node_crash(self) -> list[Machine]:
        machine = self.victim()
        remove_from_rotation(machine)
        machine.signal_node(signal.SIGKILL)
        time.sleep(3)
        machine.down = False
        return []

    def reload(self) -> list[Machine]:
        for machine in self.dice.sample(self.cluster.machines, 3):
            subprocess.run([self.binary, "reload", "--data-dir", machine.directory], check=True, timeout=120)
        return []

    def pause(self) -> list[Machine]:
        machine = self.victim()
        machine.signal(signal.SIGSTOP)
        self.hold()
        machine.signal(signal.SIGCONT)
        return [machine]

    def partition(self) -> list[Machine]:
        machine = self.victim()
        outbound, inbound = self.dice.choice([(True, True), (True, False), (False, True)])
        for other in self.cluster.machines:
            if outbound:
                self.cluster.network.set_link(machine.host, other.host, DROP)
            if inbound:
                self.cluster.network.set_link(other.host, machine.host, DROP)
        self.hold()
        return [machine]

    def quorum_loss(self) -> list[Machine]:
        servers = self.dice.sample(self.cluster.servers, 2)
        for server in servers:
            server.down = True
            server.stop(signal.SIGKILL)
        self.hold()
        return servers

    def delay(self) -> list[Machine]:
        one_way = self.dice.choice([0.035, 0.075, 0.15])
        for source in self.cluster.machines:
            for destination in self.cluster.machines:
                self.cluster.network.set_link(source.host, destination.host, one_way)
        time.sleep(5)
        return []

    def slow_disks(self) -> list[Machine]:
        seconds = self.dice.choice([0.25, 0.5, 1.0])
        for machine in self.dice.sample(self.cluster.machines, self.dice.choice([2, 5])):
            machine.slow_fsync(seconds)
        time.sleep(5)
        return []

    def heal(self) -> None:
        self.cluster.network.heal()
        for machine in self.cluster.machines:
            machine.slow_fsync(0)
            if machine.process is None:
                self.cluster.start(machine, self.binary)


def soak(binary: Path, directory: Path, minutes: float | None, seed: int, only: list[str], has_greedy: bool) -> None:
    """Without `minutes`, each fault occurs once."""
    cluster = Cluster(binary, directory, cloud=True, movable_clocks=True)
    applications = deploy(cluster)
    bank, events = Bank(cluster), Events(cluster)
    greedy = Greedy(cluster) if has_greedy else None
    dice = random.Random(seed)
    faults, fencing, load = Faults(cluster, binary, dice), Fencing(directory), Load(cluster)
    rounds = faults.all() | Runbooks(cluster, load, applications[0], bank, events, dice).all()
    health = Health(cluster, binary, list(PROBES))
    rounds |= StorageFaults(cluster, health, load, bank, dice).all()
    rounds |= HostFaults(cluster, health, dice).all()
    rounds |= events.releases.all() | events.orders.all()
    if greedy is not None:
        rounds["greedy"] = greedy.round
    kinds = only or list(rounds)
    totals: dict[str, Counter[str]] = defaultdict(Counter)
    pods = cluster.pods()
    instances = fencing.check()
    deadline = time.monotonic() + (minutes or 0) * 60
    upcoming = dice.sample(kinds, len(kinds))
    while time.monotonic() < deadline or (minutes is None and upcoming):
        upcoming = upcoming or dice.sample(kinds, len(kinds))
        kind = upcoming.pop()
        print(time.strftime("%H:%M:%S", time.gmtime()), kind, end=" ")
        victims = [machine.name for machine in rounds[kind]()]
        faults.heal()
        cluster.converge()
        for application in applications:
            application.check()
        bank.check()
        events.check()
        health.check()
        before, pods = pods, cluster.pods()
        replaced = [pod for uid, pod in before.items() if uid not in pods]
        counts = load.take_counts()
        counts.update(rounds=1, replaced=len(replaced), needlessly=sum(node not in victims for _, node in replaced))
        print(*victims, {column: counts[column] for column in COLUMNS[1:]})
        totals[kind].update(counts)
        instances = fencing.check()
    load.stop()
    with events.paused():
        events.check()
        delivered = len(events.snapshot())
    load.check_writes()
    if not instances:
        raise Failure("no log of a StatefulSet pod was found")

    totals["total"] = sum(totals.values(), Counter())
    print(f"\n{'':18}" + "".join(f"{column:>17}" for column in COLUMNS))
    for kind, counts in totals.items():
        print(f"{kind:18}" + "".join(f"{counts[column]:17}" for column in COLUMNS))
    print(f"\nerrors: {dict(load.errors)}")
    print(f"All {len(load.acknowledged)} acknowledged writes are on every server.")
    print(f"No row was lost: {({application.name: application.rows for application in applications})}")
    print(f"The bank is consistent, and has all {bank.transfers()} acknowledged transfers; its responses: {dict(bank.responses)}")
    print(f"All {delivered} accepted events were delivered; duplicates: {events.duplicates()}; responses: {dict(events.responses)}")
    print(events.orders.summary())
    print(health.summary())
    if greedy is not None:
        print(greedy.summary())
    print(f"None of {instances} StatefulSet pods ran beside its replacement.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the euston binary")
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--once", dest="minutes", action="store_const", const=None, help="inject each fault once")
    parser.add_argument("--no-greedy", action="store_true", help="omit the namespace that overloads the nodes")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="chooses the faults")
    parser.add_argument("--only", action="append", default=[], metavar="FAULT", help="a row of the report")
    parser.add_argument("--keep", action="store_true", help="keep the logs and data of a run that passes")
    arguments = parser.parse_args()
    isolate()
    directory = Path(tempfile.mkdtemp(prefix="euston-soak-"))
    print(f"seed {arguments.seed}, logs in {directory}")
    try:
        soak(arguments.binary.resolve(), directory, arguments.minutes, arguments.seed, arguments.only, not arguments.no_greedy)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
    if not arguments.keep:
        remove_files(directory)


if __name__ == "__main__":
    main()
