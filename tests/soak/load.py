"""Clients that write to the API and call the application, and the check that no acknowledged write is lost."""

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from cluster import CONFIG_MAPS, REQUEST_ERRORS, Cluster, Failure, Machine, get_application, wait_for

WRITERS, WRITE_PAUSE = 3, 0.3
CALLERS, CALL_PAUSE = 4, 0.1


class Load:
    def __init__(self, cluster: Cluster) -> None:
        self.acknowledged: set[str] = set()
        self.errors: Counter[str] = Counter()
        self._counts: Counter[str] = Counter()
        self._cluster = cluster
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        self._stop = threading.Event()
        self._writers = threading.Semaphore(WRITERS)
        clients = [("writes", cluster.servers, self._write, WRITE_PAUSE)] * WRITERS
        clients += [("requests", cluster.machines, get_application, CALL_PAUSE)] * CALLERS
        self._threads = [threading.Thread(target=self._run, args=client, daemon=True) for client in clients]
        for thread in self._threads:
            thread.start()

    def take_counts(self) -> Counter[str]:
        """Writes and requests since the last call, and how many of each failed."""
        with self._lock:
            counts, self._counts = self._counts, Counter()
        return counts

    def snapshot(self) -> set[str]:
        """The writes that have been acknowledged."""
        with self._lock:
            return set(self.acknowledged)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """No write is in flight within this context."""
        for _ in range(WRITERS):
            self._writers.acquire()
        try:
            yield
        finally:
            self._writers.release(WRITERS)

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(60)

    def check_writes(self, servers: list[Machine] | None = None) -> None:
        """Fails unless every server has every write that was acknowledged."""
        expected = self.snapshot()
        if not expected:
            raise Failure("no write was acknowledged")
        for server in servers or self._cluster.servers:

            def check(server: Machine = server) -> None:
                stored = {item["metadata"]["name"] for item in self._cluster.items(CONFIG_MAPS, server)}
                if lost := expected - stored:
                    raise Failure(f"{server.name} lost {len(lost)} acknowledged writes, such as {min(lost)}")

            wait_for(f"list from {server.name}", check)

    def _write(self, machine: Machine) -> int:
        name = f"write-{next(self._numbers)}"
        with self._writers:
            status, _ = self._cluster.request(machine, "POST", CONFIG_MAPS, {"metadata": {"name": name}})
            if status == 201:
                with self._lock:
                    self.acknowledged.add(name)
        return status

    def _run(self, kind: str, machines: list[Machine], send: Callable[[Machine], int], pause: float) -> None:
        while not self._stop.wait(pause):
            up = [machine for machine in machines if not machine.down]
            if not up:
                continue
            machine = random.choice(up)
            try:
                status = send(machine)
                error = None if status in (200, 201) else str(status)
            except REQUEST_ERRORS as exception:
                error = type(exception).__name__
            with self._lock:
                self._counts[kind] += 1
                if error is not None:
                    self._counts[f"failed {kind}"] += 1
                    self.errors[f"{kind}: {error}"] += 1


def remove_from_rotation(machine: Machine) -> None:
    """Sends no more requests to a machine, and lets those in flight finish, as a load balancer would."""
    machine.down = True
    time.sleep(1)
