"""The manual's recovery procedures as rounds of the soak run. Each returns the machines whose pods may be replaced."""

import json
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Callable

from applications import NAMESPACE, Application
from bank import Bank
from cluster import Cluster, Failure, Machine, wait_for
from event_load import Events
from load import Load


class Runbooks:
    def __init__(self, cluster: Cluster, load: Load, ledger: Application, bank: Bank, events: Events, dice: random.Random) -> None:
        self.cluster, self.load, self.ledger, self.bank, self.events, self.dice = cluster, load, ledger, bank, events, dice

    def all(self) -> dict[str, Callable[[], list[Machine]]]:
        return {
            "replace a server": self.replace_server,
            "force-new": self.force_new,
            "restore": self.restore,
            "move a volume": self.move_volume,
        }

    def replace_server(self) -> list[Machine]:
        old, other = self.dice.sample(self.cluster.servers, 2)
        old.down = True
        if self.dice.random() < 0.5:
            kill([old])
        self.cluster.euston("member", "remove", old.name, server=other)
        if old.process is not None:
            old.process.wait(120)
        self._join(old, other)
        return [old]

    def force_new(self) -> list[Machine]:
        survivor, *others = self.cluster.servers
        # Only what the survivor has is kept.
        with self.load.paused(), self.bank.paused(), self.events.paused():
            self.load.check_writes()
            # Events are in the same log.
            self.bank.wait_until_applied(survivor)
            kill(self.cluster.servers)
        self.cluster.euston("snapshot", "force-new", "--data-dir", str(survivor.directory))
        self._start_alone(survivor)
        for old in others:
            self.cluster.start(old, self.cluster.binary)
        for old in others:
            assert old.process is not None
            try:
                old.process.wait(60)
            except subprocess.TimeoutExpired:
                raise Failure(f"{old.name} of the old cluster keeps running") from None
            self._join(old, survivor)
        return self.cluster.machines

    def restore(self) -> list[Machine]:
        """Loses every server's store, and the volumes of both agents."""
        writes, rows, transfers, events = self.load.snapshot(), self.ledger.rows, self.bank.snapshot(), self.events.snapshot()
        orders = self.events.orders.snapshot()
        saved = json.loads(self.cluster.euston("backup", "save", f"{self.cluster.directory}/backups/", "-o", "json"))
        if [volume["state"] for volume in saved["volumes"]] != ["saved", "saved"]:
            raise Failure(f"the backup is incomplete: {saved['volumes']}")
        time.sleep(3)
        first, *others = self.cluster.servers
        with self.load.paused(), self.ledger.lock, self.bank.paused(), self.events.paused():
            kill(self.cluster.machines)
            self.load.acknowledged, self.ledger.rows = writes, rows
            self.bank.roll_back(transfers)
            self.events.roll_back(events)
            self.events.orders.roll_back(orders)
        agents = [machine for machine in self.cluster.machines if not machine.is_server]
        for agent in agents:
            shutil.rmtree(agent.directory / "nodes" / agent.name / "volumes", ignore_errors=True)
        keep_only_nodes(first)
        self._start_alone(first, "--restore-from", saved["archive"], "--restore-node-grace", "1h")
        for agent in agents:
            self.cluster.start(agent, self.cluster.binary)
        for server in others:
            self._join(server, first)
        return self.cluster.machines

    def move_volume(self) -> list[Machine]:
        self.cluster.euston("volume", "move", "-n", NAMESPACE, self.ledger.name)
        return []

    def _start_alone(self, server: Machine, *flags: str) -> None:
        self.cluster.start(server, self.cluster.binary, *flags)
        self._wait_for_voter(server, server)

    def _join(self, server: Machine, through: Machine) -> None:
        keep_only_nodes(server)
        token = self.cluster.euston("token", "create", "--role", "server", "--ttl", "1h", server=through)
        (self.cluster.directory / "server-token").write_text(token)
        self.cluster.start(server, self.cluster.binary, join=through)
        self._wait_for_voter(server, through)

    def _wait_for_voter(self, server: Machine, through: Machine) -> None:
        def problem() -> str | None:
            members = json.loads(self.cluster.euston("member", "list", "-o", "json", server=through))["members"]
            return None if any(one["name"] == server.name and not one["learner"] for one in members) else str(members)

        wait_for(f"vote of {server.name}", problem)


def kill(machines: list[Machine]) -> None:
    for machine in machines:
        machine.down = True
        machine.stop(signal.SIGKILL)


def keep_only_nodes(server: Machine) -> None:
    for entry in server.directory.iterdir():
        if not entry.is_dir():
            entry.unlink()
        elif entry.name != "nodes":
            shutil.rmtree(entry)
