"""Deploys and rolls back a subscriber while events arrive."""

import itertools
import json
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cluster import GUESTS, Cluster, Machine, wait_for

NAME = "released"


class Releases:
    """Each release has its own path, and every second one renames the subscription."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self._cluster, self._namespace = cluster, namespace
        self._numbers = itertools.count(1)
        self._deploy()

    def all(self) -> dict[str, Callable[[], list[Machine]]]:
        return {"redeploy": self.redeploy, "rollback": self.rollback, "bad release": self.bad_release}

    def redeploy(self) -> list[Machine]:
        """Twice, so that one of them is a renaming."""
        for _ in range(2):
            with self._backlog():
                self._deploy()
        return []

    def rollback(self) -> list[Machine]:
        for _ in range(2):
            before = self._subscriptions()
            self._deploy()
            with self._backlog():
                self._cluster.euston("app", "rollback", NAME, "-n", self._namespace)
            self._expect(before)
        return []

    def bad_release(self) -> list[Machine]:
        before = self._subscriptions()
        # The command succeeds if the first events reach the new pods only after the rollout.
        with self._project("http://sink:1", is_checked=True) as arguments:
            subprocess.run([self._cluster.binary, *arguments, *self._cluster.kubeconfig(None)], capture_output=True, timeout=330, check=False)
        wait_for("automatic rollback", lambda: None if "was rolled back" in self._status() else self._status())
        self._expect(before)
        return []

    @contextmanager
    def _backlog(self) -> Iterator[None]:
        [name] = self._subscriptions()
        self._cluster.euston("event", "pause", name, "-n", self._namespace)
        wait_for("backlog", lambda: None if any(one["name"] == name and one["backlog"] >= 10 for one in self._queues()) else self._status())
        yield
        # A renamed subscription inherits the pause.
        for paused in {name, *(one["name"] for one in self._queues() if one["state"] == "paused")}:
            self._cluster.euston("event", "resume", paused, "-n", self._namespace)

    def _status(self) -> str:
        return self._cluster.euston("app", "status", NAME, "-n", self._namespace, "-o", "json")

    def _queues(self) -> list[dict[str, Any]]:
        return list(json.loads(self._status())["events"])

    def _subscriptions(self) -> list[str]:
        return [one["name"] for one in self._queues() if one["state"] == "active"]

    def _expect(self, names: list[str]) -> None:
        wait_for("return of the subscriptions", lambda: None if self._subscriptions() == names else self._status())

    def _deploy(self) -> None:
        with self._project("http://sink", is_checked=False) as arguments:
            self._cluster.euston(*arguments)

    @contextmanager
    def _project(self, target: str, is_checked: bool) -> Iterator[list[str]]:
        """Yields the arguments that deploy the next release."""
        number = next(self._numbers)
        with tempfile.TemporaryDirectory() as project:
            Path(project, "euston.toml").write_text(f"""
                name = "{NAME}"
                source = "{GUESTS}/relay.wasm"
                node-port = 30089
                rollout-check = {json.dumps(is_checked)}
                env.TARGET = "{target}"
                [[events.subscriptions]]
                name = "s{number // 2}"
                path = "/{NAME}/{number}"
            """)
            yield ["deploy", project, "-n", self._namespace]
