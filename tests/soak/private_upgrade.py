"""Deploys a private application with both clients at each stage of an upgrade."""

import base64
import http.client
import itertools
import subprocess
from pathlib import Path

from cluster import GUESTS, Cluster, Failure, wait_for
from network import address

NAME = "private"
LOGIN = {"authorization": f"Basic {base64.b64encode(b'user:secret').decode()}"}
PROTECTED = 'gateway.password-secret = "login"'


class PrivateUpgrade:
    def __init__(self, cluster: Cluster, old: Path, new: Path) -> None:
        self._cluster, self._old, self._new = cluster, old, new
        self._numbers, self._host = itertools.count(), ""
        self._project = cluster.directory / NAME
        self._project.mkdir()
        secret = {"metadata": {"name": "login"}, "stringData": {"username": "user", "password": "secret"}}
        cluster.request(cluster.servers[0], "POST", "/api/v1/namespaces", {"metadata": {"name": NAME}})
        cluster.request(cluster.servers[0], "POST", f"/api/v1/namespaces/{NAME}/secrets", secret)
        self._deploy(old, PROTECTED, 401)
        self.check()

    def check(self) -> None:
        self._expect(401)
        sets = self._replica_sets()
        self._run(self._new, "deploy")
        if self._replica_sets() != sets:
            raise Failure("an unchanged project got new pods from the new client")
        self._write("crasher", "other.example.com", "port = 80")
        self._run(self._new, "deploy", fails=True)
        self._expect(401)
        self._deploy(self._new, "", 200)
        self._deploy(self._new, PROTECTED, 401)
        self._deploy(self._old, "", 200)
        self._deploy(self._old, PROTECTED, 401)

    def check_rollback(self) -> None:
        """Once the servers are upgraded, either client returns to an old client's release with its domain and password."""
        for client in [self._old, self._new]:
            host = self._host
            self._deploy(self._new, "", 200)
            self._run(client, "app", "rollback")
            self._host = host
            self._expect(401)

    def _deploy(self, client: Path, keys: str, status: int) -> None:
        self._host = f"r{next(self._numbers)}.example.com"
        self._write("hello", self._host, keys)
        self._run(client, "deploy")
        self._expect(status)

    def _write(self, guest: str, host: str, keys: str) -> None:
        source = f'name = "{NAME}"\nnamespace = "{NAME}"\nsource = "{GUESTS}/{guest}.wasm"\nscaling.replicas = 2'
        (self._project / "euston.toml").write_text(f'{source}\ndomains = ["{host}"]\nenv.NAME = "{host}"\n{keys}')

    def _run(self, client: Path, *arguments: str, fails: bool = False) -> None:
        command = [str(client), *arguments, *self._cluster.kubeconfig()]
        done = subprocess.run(command, cwd=self._project, capture_output=True, text=True, timeout=330, check=False)
        if (done.returncode != 0) != fails:
            raise Failure(f"{command} exited with {done.returncode}: {done.stderr}")

    def _replica_sets(self) -> list[str]:
        return [one["metadata"]["name"] for one in self._cluster.items(f"/apis/apps/v1/namespaces/{NAME}/replicasets")]

    def _expect(self, status: int) -> None:
        """Waits until every node gives this status to a client without the password, and the current release to one with it."""

        def problem() -> str | None:
            for machine in self._cluster.machines:
                anonymous, member = self._get(machine.host, {}), self._get(machine.host, LOGIN)
                if anonymous[0] != status or f"Hello, {self._host}" not in member[1]:
                    return f"{machine.name}: {anonymous} {member}"
            return None

        wait_for(f"status {status} of {self._host}", problem, 30)

    def _get(self, host: int, headers: dict[str, str]) -> tuple[int, str]:
        connection = http.client.HTTPConnection(address(host), 80, timeout=10)
        try:
            connection.request("GET", "/", headers={"host": self._host, **headers})
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()
