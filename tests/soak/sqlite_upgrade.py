"""Spin applications with SQLite during an upgrade, and the check that replicated data is off until it is finished."""

import http.client
import re
import shutil
import subprocess
from pathlib import Path

from applications import NAMESPACE, Application, create
from cluster import GUESTS, Cluster, Failure, Machine, wait_for
from network import address

NODE_PORT = 30084
MANIFEST = """spin_manifest_version = 2
application = { name = "notes" }
trigger.http = [{ route = "/...", component = "probe" }]
component.probe = { source = "probe.wasm", sqlite_databases = ["default"] }
"""


class SqliteUpgrade:
    """`ledger` has its database on a claim. `notes` has one per pod in release 0.1.0, and a replicated one in later releases."""

    def __init__(self, cluster: Cluster, new: Path) -> None:
        self._cluster, self._new = cluster, new
        self._project = cluster.directory / "notes"
        self._project.mkdir()
        (self._project / "spin.toml").write_text(MANIFEST)
        shutil.copy(GUESTS / "spin-probe.wasip1.wasm", self._project / "probe.wasm")
        self.had_replication = "0.1.0" not in subprocess.check_output([cluster.binary, "--version"], text=True, timeout=30)
        cluster.euston("image", "push", f"{self._project}/probe.wasm", "probe:v1")
        create(cluster, "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        self._ledger = Application(cluster, "ledger", 30081, {})
        cluster.euston(*self._deploy())

    def check(self, is_finished: bool) -> None:
        """Call it after each machine's upgrade."""
        self._ledger.check()
        for machine in self._cluster.machines:

            def insert(machine: Machine = machine) -> str | None:
                return None if self._insert(machine) else "no row was inserted"

            wait_for(f"insert through {machine.name}", insert)
        if is_finished or self.had_replication:
            return
        refusal = self._run_new("db", "execute", "--create", "early", "SELECT 1")
        warning = self._run_new(*self._deploy())
        if refusal.returncode == 0 or warning.returncode != 0:
            raise Failure(f"during the upgrade: {refusal}, {warning}")
        for text in [refusal.stderr, warning.stderr]:
            if "off until the upgrade is finished" not in text:
                raise Failure(f"no reason is given for the lack of replicated data: {text}")
        print(refusal.stderr.strip())

    def check_replication(self) -> None:
        """After a further deployment, all replicas count the same rows."""
        self._cluster.binary = self._new
        self._cluster.euston(*self._deploy())

        def problem() -> str | None:
            counts = [self._insert(machine) for machine in self._cluster.machines * 3]
            stored = self._cluster.euston("db", "list", "-n", NAMESPACE)
            is_shared = counts == list(range(counts[0], counts[0] + len(counts))) and "notes.default" in stored
            return None if is_shared else f"{counts} {stored}"

        wait_for("shared database", problem)

    def _deploy(self) -> list[str]:
        return ["deploy", str(self._project), "-n", NAMESPACE, "--replicas", "3", "--node-port", str(NODE_PORT)]

    def _run_new(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(self._new), *arguments, *self._cluster.kubeconfig()]
        return subprocess.run(command, capture_output=True, text=True, timeout=170, check=False)

    def _insert(self, machine: Machine) -> int:
        """The number of rows afterwards; 0 after an error."""
        connection = http.client.HTTPConnection(address(machine.host), NODE_PORT, timeout=10)
        try:
            connection.request("GET", "/sqlite?default")
            match = re.fullmatch(r"Ok\((\d+)\)", connection.getresponse().read().decode())
            return int(match[1]) if match else 0
        finally:
            connection.close()
