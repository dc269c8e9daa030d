"""The example spin-bank on a replicated SQLite database, and the checks that its transactions are atomic, durable and never read stale."""

import http.client
import itertools
import json
import random
import sqlite3
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

from applications import NAMESPACE
from cluster import GUESTS, REQUEST_ERRORS, Cluster, Failure, Machine, wait_for
from network import address

PROJECT = GUESTS.parent / "spin-bank"
NAME, NODE_PORT, REPLICAS = "bank", 30083, 3
DATABASE = f"{NAME}.default"
ACCOUNTS, OPENING_BALANCE = 10, 1000
WRITERS, READERS, PAUSE = 3, 2, 0.1


class Bank:
    def __init__(self, cluster: Cluster) -> None:
        self.responses: Counter[str] = Counter()
        self._cluster = cluster
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        # Transfers that got 200, and those that got 409 and so must not exist.
        self._acknowledged: set[str] = set()
        self._refused: set[str] = set()
        # The most transfers that a completed read has counted.
        self._counted = 0
        self._violation: str | None = None
        self._clients = threading.Semaphore(WRITERS + READERS)
        flags = ["--name", NAME, "--replicas", str(REPLICAS), "--node-port", str(NODE_PORT), "--sqlite", f"@{PROJECT}/schema.sql"]
        cluster.euston("deploy", str(PROJECT), "-n", NAMESPACE, *flags)
        self.check()
        for send in [self._transfer] * WRITERS + [self._read] * READERS:
            threading.Thread(target=self._run, args=[send], daemon=True).start()

    def transfers(self) -> int:
        return len(self.snapshot())

    def snapshot(self) -> set[str]:
        """The transfers that have been acknowledged."""
        with self._lock:
            return set(self._acknowledged)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """No request is in flight within this context."""
        for _ in range(WRITERS + READERS):
            self._clients.acquire()
        try:
            yield
        finally:
            self._clients.release(WRITERS + READERS)

    def roll_back(self, snapshot: set[str]) -> None:
        """Expects only the transfers from before a backup. Call it while the clients are paused."""
        with self._lock:
            self._acknowledged, self._counted = snapshot, 0

    def wait_until_applied(self, server: Machine) -> None:
        """A server exports a database only after it has applied every commit."""
        self._check_file(server)

    def check(self) -> None:
        """Waits until the bank takes transfers and reads again, and checks its whole database."""
        for send in [self._transfer, self._read]:

            def problem(send: Callable[[], str] = send) -> str | None:
                outcome = send()
                return None if outcome == "200" else outcome

            wait_for("response of the bank", problem)
        if self._violation is not None:
            raise Failure(self._violation)
        self._check_file(random.choice(self._cluster.servers))

    def _check_file(self, server: Machine) -> None:
        expected, file = self.snapshot(), self._cluster.directory / "bank.db"
        file.unlink(missing_ok=True)
        self._cluster.euston("db", "export", "-n", NAMESPACE, DATABASE, str(file), server=server)
        try:
            with closing(sqlite3.connect(file)) as database:
                integrity = database.execute("PRAGMA integrity_check").fetchall()
                accounts = dict(database.execute("SELECT id, balance FROM accounts"))
                transfers = database.execute("SELECT id, source, target, amount FROM transfers").fetchall()
        except sqlite3.DatabaseError as error:
            raise Failure(f"the bank's export from {server.name} is damaged: {error}") from error
        if integrity != [("ok",)]:
            raise Failure(f"the bank's export from {server.name} is damaged: {integrity}")
        stored = {row[0] for row in transfers}
        if lost := expected - stored:
            raise Failure(f"the bank lost {len(lost)} acknowledged transfers on {server.name}, such as {min(lost)}")
        with self._lock:
            if refused := stored & self._refused:
                raise Failure(f"the bank has the refused transfer {min(refused)}")
        replayed = dict.fromkeys(range(1, ACCOUNTS + 1), OPENING_BALANCE)
        for _, source, target, amount in transfers:
            replayed[source] -= amount
            replayed[target] += amount
        if accounts != replayed:
            raise Failure(f"the bank's balances are {accounts}, but its transfers give {replayed}")

    def _transfer(self) -> str:
        source, target = random.sample(range(1, ACCOUNTS + 1), 2)
        name = f"t{next(self._numbers)}"
        status, text = self._request("POST", f"/transfer?from={source}&to={target}&amount={random.randint(1, 200)}&id={name}")
        with self._lock:
            if status == 200:
                self._acknowledged.add(name)
            elif status == 409 and "insufficient" in text:
                self._refused.add(name)
        return describe(status, text)

    def _read(self) -> str:
        """A read must count every transfer that was acknowledged or read before it began."""
        with self._lock:
            at_least = max(len(self._acknowledged), self._counted)
        status, text = self._request("GET", "/balance")
        if status == 200:
            summary = json.loads(text)
            with self._lock:
                self._counted = max(self._counted, summary["transfers"])
                if summary["total"] != ACCOUNTS * OPENING_BALANCE:
                    self._violation = f"the bank's total has changed: {summary}"
                elif summary["transfers"] < at_least:
                    self._violation = f"a stale read counted {summary['transfers']} transfers after {at_least}"
        return describe(status, text)

    def _request(self, method: str, path: str) -> tuple[int, str]:
        # Also machines that are down: a paused or partitioned owner is what could serve stale rows.
        machine = random.choice(self._cluster.machines)
        connection = http.client.HTTPConnection(address(machine.host), NODE_PORT, timeout=30)
        try:
            connection.request(method, path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def _run(self, send: Callable[[], str]) -> None:
        while True:
            time.sleep(PAUSE)
            with self._clients:
                try:
                    outcome = send()
                except REQUEST_ERRORS as error:
                    outcome = type(error).__name__
            with self._lock:
                self.responses[outcome] += 1


def describe(status: int, text: str) -> str:
    return "200" if status == 200 else f"{status} {text.strip()[:60]}"
