"""Inserts a row and an event in each transaction, and checks that the committed rows and the delivered events are the same set."""

import http.client
import itertools
import json
import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable

from applications import create
from cluster import GUESTS, REQUEST_ERRORS, Cluster, Failure, Machine, wait_for
from network import address

# Of the application, its Broker and its Trigger.
NAME = "orders"
DATABASE, NODE_PORT = f"{NAME}.default", 30099
WRITERS, PAUSE = 3, 0.05
# Each ends a thirtieth of the transactions. Without a statement, closing the connection rolls back.
ROLLBACKS = ["ROLLBACK", "ROLLBACK TO a\nCOMMIT", "SELECT 1"]


class Orders:
    def __init__(self, cluster: Cluster, namespace: str) -> None:
        """The namespace needs the Service `sink`, which passes the events at /NAME to `receive`."""
        self._cluster, self._namespace = cluster, namespace
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        self._outcomes: Counter[str] = Counter()
        self._acknowledged: set[int] = set()
        self._delivered: Counter[int] = Counter()
        # Transactions that a restored backup may lack, although their events were delivered.
        self._undone: set[int] = set()
        self._rows = 0
        self._deploy()

    def all(self) -> dict[str, Callable[[], list[Machine]]]:
        return {"kill pods": self._kill_pods, "kill owner": self._kill_owner, "kill leader": self._kill_leader}

    def receive(self, number: int) -> None:
        with self._lock:
            self._delivered[number] += 1

    def snapshot(self) -> set[int]:
        """The transactions that have been acknowledged."""
        with self._lock:
            return set(self._acknowledged)

    def roll_back(self, snapshot: set[int]) -> None:
        """Expects only the transactions from before a backup. Call it while the writers are paused."""
        with self._lock:
            self._acknowledged = snapshot
            self._undone |= set(range(next(self._numbers))) - snapshot

    def check(self) -> None:
        """Waits until a transaction commits again, and until the event of every row is delivered."""
        wait_for("committed order", lambda: None if (outcome := self._place()) == "committed" else outcome)
        with self._lock:
            expected = self._acknowledged | (self._delivered.keys() - self._undone)
        rows = set(json.loads(self._execute("SELECT json_group_array(id) FROM orders").splitlines()[-1]))
        if lost := expected - rows:
            raise Failure(f"{len(lost)} orders were acknowledged or delivered but have no row, such as {min(lost)}")
        if kept := [number for number in rows if number % 10 == 0]:
            raise Failure(f"the order {min(kept)} was not rolled back")

        def missing() -> str | None:
            with self._lock:
                late = rows - self._delivered.keys()
            return f"{len(late)} are missing, such as {min(late)}" if late else None

        wait_for("event for each order", missing)
        self._rows = len(rows)

    def summary(self) -> str:
        with self._lock:
            duplicates = self._delivered.total() - len(self._delivered)
            return f"The {self._rows} committed orders are those with an event; duplicates: {duplicates}; outcomes: {dict(self._outcomes)}"

    def run(self, turn: threading.Semaphore) -> None:
        """A writer, which holds `turn` during each request."""
        while True:
            time.sleep(PAUSE)
            with turn:
                try:
                    outcome = self._place()
                except REQUEST_ERRORS as error:
                    outcome = type(error).__name__
            with self._lock:
                self._outcomes[outcome] += 1

    def _place(self) -> str:
        number = next(self._numbers)
        end = "COMMIT" if number % 10 else ROLLBACKS[number % len(ROLLBACKS)]
        event = f"INSERT INTO euston_events (type, broker, data) VALUES ('order', '{NAME}', {number})"
        script = ["default", "BEGIN", "SAVEPOINT a", f"INSERT INTO orders VALUES ({number})", event, end]
        connection = http.client.HTTPConnection(address(random.choice(self._cluster.machines).host), NODE_PORT, timeout=30)
        try:
            connection.request("POST", "/sqlite", "\n".join(script))
            response = connection.getresponse()
            last = response.read().decode().strip().rpartition("\n")[2]
        finally:
            connection.close()
        # The guest stops at the first error, and a result starts with its list of columns.
        if response.status != 200 or not last.startswith("["):
            return f"{response.status} {last[:60]}"
        if end != "COMMIT":
            return "rolled back"
        with self._lock:
            self._acknowledged.add(number)
        return "committed"

    def _execute(self, sql: str) -> str:
        return self._cluster.euston("db", "execute", "-n", self._namespace, DATABASE, sql)

    def _deploy(self) -> None:
        flags = ["-n", self._namespace, "--name", NAME, "--replicas", "3", "--node-port", str(NODE_PORT)]
        schema = "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY)"
        self._cluster.euston("deploy", f"{GUESTS}/spin-databases-async.wasm", *flags)
        # After the pods exist, so that one of their nodes becomes the owner, and not that of the pool.
        self._cluster.euston("db", "execute", "-n", self._namespace, "--create", DATABASE, schema)
        subscriber = {"ref": {"apiVersion": "v1", "kind": "Service", "name": "sink"}, "uri": f"/{NAME}"}
        delivery = {"retry": 1000, "backoffPolicy": "linear", "backoffDelay": "PT3S", "timeout": "PT20S"}
        version = "eventing.knative.dev/v1"
        root = f"/apis/{version}/namespaces/{self._namespace}"
        for kind, spec in [("Broker", {}), ("Trigger", {"broker": NAME, "subscriber": subscriber, "delivery": delivery})]:
            create(self._cluster, f"{root}/{kind.lower()}s", {"apiVersion": version, "kind": kind, "metadata": {"name": NAME}, "spec": spec})
        wait_for("Ready Trigger", lambda: self._cluster.unready(f"{root}/triggers?fieldSelector=metadata.name={NAME}", 1))

    def _kill_pods(self) -> list[Machine]:
        path = f"/api/v1/namespaces/{self._namespace}/pods"
        for name in [pod["metadata"]["name"] for pod in self._cluster.items(path)]:
            if name.startswith(NAME):
                status, body = self._cluster.request(self._cluster.servers[0], "DELETE", f"{path}/{name}?gracePeriodSeconds=0")
                if status not in (200, 404):
                    raise Failure(f"cannot delete the pod {name}: {body}")
                time.sleep(1)
        return []

    def _kill_owner(self) -> list[Machine]:
        owner = ""

        def find() -> str | None:
            nonlocal owner
            path = f"/apis/data.euston.dev/v1/namespaces/{self._namespace}/databases?fieldSelector=metadata.name={DATABASE}"
            owner = self._cluster.items(path)[0].get("status", {}).get("owner")
            return None if any(machine.name == owner for machine in self._cluster.machines) else f"it is {owner}"

        wait_for(f"owner of {DATABASE}", find)
        return self._kill(owner)

    def _kill_leader(self) -> list[Machine]:
        group = json.loads(self._cluster.euston("member", "list", "-o", "json"))
        return self._kill(next(member["name"] for member in group["members"] if member["id"] == group["leader"]))

    def _kill(self, name: str) -> list[Machine]:
        machine = next(machine for machine in self._cluster.machines if machine.name == name)
        machine.down = True
        machine.stop(signal.SIGKILL)
        time.sleep(8)
        return [machine]
