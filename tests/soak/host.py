"""Faults of the machine around a process: a wrong clock, and a log that is not read."""

import json
import random
import signal
import time
import uuid
from collections.abc import Callable, Mapping

from applications import NAMESPACE
from cluster import CLOCK_SKEWS, CONFIG_MAPS, Cluster, Failure, Machine, wait_for
from health import Health

# In seconds. Events are swept once per minute, and everything else more often.
WRONG_CLOCK_TIME = 65
BLOCKED_LOG_FAILOVER_MAX = 30


class Retained:
    """An entry with a time to live, an Event, a finished Job, a database's history and a deleted database."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._name = cluster, f"kept-{uuid.uuid4().hex[:8]}"
        name = self._name
        self._run("kv", "ttl", "30m", "-b", "kept")
        self._run("kv", "put", name, "retained", "-b", "kept")
        pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "hello:v1"}]}
        job = {"spec": {"completions": 0, "ttlSecondsAfterFinished": 1800, "template": {"spec": pod}}}
        event = {"involvedObject": {"kind": "Job", "namespace": NAMESPACE, "name": name}, "type": "Normal"}
        self._paths = [self._create("/apis/batch/v1", "jobs", job), self._create("/api/v1", "events", event)]
        for database in [name, f"{name}-deleted"]:
            self._run("db", "execute", database, "--create", "CREATE TABLE IF NOT EXISTS t AS SELECT 'retained' AS a")
        self._run("db", "delete", f"{name}-deleted")
        time.sleep(2)
        self._time = str(int(time.time()))
        time.sleep(2)
        self._run("db", "execute", name, "DELETE FROM t")

    def check(self) -> None:
        name = self._name
        for path in self._paths:
            if name not in [item["metadata"]["name"] for item in self._cluster.items(path)]:
                raise Failure(f"{path}/{name} was erased")
        self._run("kv", "get", name, "-b", "kept")
        self._run("db", "undelete", f"{name}-deleted")
        self._run("db", "restore", name, "--to", self._time, "--yes")
        for database in [name, f"{name}-deleted"]:
            if "retained" not in self._run("db", "execute", database, "SELECT a FROM t"):
                raise Failure(f"the row of the database {database} was erased")
            self._run("db", "delete", database, "--purge")

    def _run(self, *arguments: str) -> str:
        return self._cluster.euston(*arguments, "-n", NAMESPACE)

    def _create(self, group: str, resource: str, fields: Mapping[str, object]) -> str:
        path = f"{group}/namespaces/{NAMESPACE}/{resource}"

        def attempt() -> str | None:
            status, body = self._cluster.request(self._cluster.servers[0], "POST", path, {"metadata": {"name": self._name}, **fields})
            return None if status in (201, 409) else str(body)

        wait_for(f"creation in {path}", attempt)
        return path


class HostFaults:
    """Each fault returns the machines whose pods may be replaced because of it."""

    def __init__(self, cluster: Cluster, health: Health, dice: random.Random) -> None:
        self.cluster, self.health, self.dice = cluster, health, dice

    def all(self) -> dict[str, Callable[[], list[Machine]]]:
        ahead, behind = [skew for skew in CLOCK_SKEWS if skew > 0], [skew for skew in CLOCK_SKEWS if skew < 0]
        choose = self.dice.choice
        return {
            "clock ahead": lambda: self.wrong_clock(self.leader(), max(ahead)),
            "clock behind": lambda: self.wrong_clock(choose(self.cluster.machines), choose(behind)),
            "clock, kill": lambda: self.wrong_clock(choose(self.cluster.machines), choose(ahead), restarts=True),
            "blocked log": self.blocked_log,
        }

    def leader(self) -> Machine:
        """The first server during an election."""
        listed = json.loads(self.cluster.euston("member", "list", "-o", "json"))
        names = [member["name"] for member in listed["members"] if member["id"] == listed["leader"]]
        return max(self.cluster.servers, key=lambda server: server.name in names)

    def wrong_clock(self, machine: Machine, skew: int, restarts: bool = False) -> list[Machine]:
        retained = Retained(self.cluster)
        print(f"({machine.name} {skew:+} s)", end=" ")
        # A machine that is far behind rejects the clients' certificates.
        machine.down = restarts or skew < -300
        machine.set_clock(skew)
        if restarts:
            machine.stop(signal.SIGKILL)
            self.cluster.start(machine, self.cluster.binary)
        time.sleep(WRONG_CLOCK_TIME)
        if skew >= -300:
            self.wait_for_report([machine.name])
        machine.set_clock(0)
        self.cluster.converge()
        self.wait_for_report([])
        retained.check()
        return [machine] if restarts or skew < -300 else []

    def wait_for_report(self, names: list[str]) -> None:
        wait_for(f"ClockSkew for {names}", lambda: None if (found := self.health.subjects("ClockSkew")) == names else str(found))

    def blocked_log(self) -> list[Machine]:
        """The quorum needs a server whose stderr is a full pipe."""
        blocked, stopped = self.dice.sample(self.cluster.servers, 2)

        def write() -> str | None:
            status, body = self.cluster.request(blocked, "POST", CONFIG_MAPS, {"metadata": {"generateName": "blocked-log-"}})
            return None if status == 201 else str(body)

        with blocked.log_blocked():
            stopped.down = True
            stopped.stop(signal.SIGKILL)
            for _ in range(15):
                time.sleep(1)
                wait_for(f"write through {blocked.name}, whose log is blocked,", write, BLOCKED_LOG_FAILOVER_MAX)
        return [stopped]
