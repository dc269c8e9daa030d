"""Compares `euston status` with what applications experience, in both directions."""

import http.client
import itertools
import json
import random
import subprocess
import threading
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import bank
import event_load
import greedy
from cluster import NODE_PORT, REQUEST_ERRORS, Cluster, Failure, Machine, wait_for
from network import address

# In seconds: the longest outage that may go unreported, and the longest that stopping a server may cause.
UNREPORTED_MAX, FAILOVER_MAX = 15, 10
PROBE_PAUSE, PROBE_TIMEOUT = 1, 12
# The method, node port and path of a request to each application.
PROBES = {
    "web": ("GET", NODE_PORT, "/"),
    "ledger": ("GET", 30081, "/variable?cookie"),
    "bank": ("POST", bank.NODE_PORT, "/transfer?from={source}&to={target}&amount=1&id={name}"),
    "events": ("POST", event_load.NODE_PORT, f"/send?to={event_load.BROKER_URL}"),
}


@dataclass
class Success:
    """When the latest successful request was sent, and when the latest success arrived."""

    sent: float
    arrived: float


class Health:
    def __init__(self, cluster: Cluster, binary: Path, applications: list[str]) -> None:
        self._cluster, self._binary = cluster, binary
        self._counts: Counter[str] = Counter()
        self._failover_max = 0.0
        self._successes = {name: Success(0, time.monotonic()) for name in applications}
        self._errors: dict[str, str] = {}
        self._violation: str | None = None
        for name in applications:
            threading.Thread(target=self._keep_probing, args=[name], daemon=True).start()
        threading.Thread(target=self._watch, daemon=True).start()

    def check(self) -> None:
        """Fails if an outage went unreported. Then waits for a status without failures, so that one which always fails cannot pass."""
        wait_for("status without failures", lambda: "; ".join(self.failures()) or None)
        if self._violation is not None:
            raise Failure(self._violation)

    def failures(self) -> list[str]:
        """Those that `euston status` reports, except the ones that the run causes all the time."""
        return [
            f"{problem['kind']} {problem['name']}: {problem['reason']}: {problem['message']}"
            for problem in self._status()["problems"]
            if problem["severity"] == "failure"
            and problem["reason"] != "Unsupported"
            and problem["namespace"] != greedy.NAMESPACE
            and (problem["kind"], problem["name"]) != ("Trigger", "held")
        ]

    def subjects(self, reason: str) -> list[str]:
        """The names of what has a problem with this reason."""
        return [problem["name"] for problem in self._status()["problems"] if problem["reason"] == reason]

    def objection(self, machine: Machine) -> str | None:
        """Why `--can-stop` says no. Nodes are not drained, so an application's only pod does not count."""
        report = self._status("--can-stop", machine.name)
        verdict = report.get("canStop") or {"allowed": False, "reasons": report["problems"]}
        reasons = [one for one in verdict["reasons"] if one["severity"] == "failure"]
        if verdict["allowed"] or {one["reason"] for one in reasons} == {"SoleReplica"}:
            return None
        self._counts["refusals"] += 1
        return str([one["message"] for one in reasons])

    def stop(self, machine: Machine, number: int) -> None:
        """Stops a machine with a signal, and fails unless the database takes writes again in time."""
        machine.down = True
        machine.stop(number)
        self._counts["stops"] += 1
        if (success := self._successes.get("bank")) is None:
            return
        stopped = time.monotonic()
        what = f"write to the bank without {machine.name}, which --can-stop allowed,"
        wait_for(what, lambda: None if success.sent > stopped else self._errors.get("bank", "no response"), FAILOVER_MAX)
        self._failover_max = max(self._failover_max, success.arrived - stopped)

    def summary(self) -> str:
        return (
            f"--can-stop said no {self._counts['refusals']} times. After {self._counts['stops']} stops, writes resumed within "
            f"{self._failover_max:.1f} s. Each of {self._counts['reports']} status reports during long outages named a failure."
        )

    def _status(self, *flags: str) -> Any:
        servers = [one for one in self._cluster.servers if not one.down] or self._cluster.servers
        command = [str(self._binary), "status", *flags, "-o", "json", *self._cluster.kubeconfig(random.choice(servers))]
        done = subprocess.run(command, capture_output=True, text=True, timeout=170, check=False)
        if not done.stdout and done.returncode == 1:
            # A recovery has deleted the kubeconfig.
            raise OSError(done.stderr)
        if not done.stdout:
            raise Failure(f"euston status exited with {done.returncode}: {done.stderr}")
        report = json.loads(done.stdout)
        if not flags and report["healthy"] != (done.returncode == 0):
            raise Failure(f"euston status exited with {done.returncode}: {report}")
        return report

    def _watch(self) -> None:
        while self._violation is None:
            time.sleep(1)
            limit = time.monotonic() - UNREPORTED_MAX - PROBE_PAUSE
            if all(success.arrived > limit for success in self._successes.values()):
                continue
            try:
                if self.failures():
                    self._counts["reports"] += 1
                    continue
            except OSError:
                continue
            except (Failure, ValueError, KeyError, subprocess.TimeoutExpired) as error:
                self._violation = f"euston status failed: {error!r}"
                return
            # The status may have seen the recovery before a probe did.
            time.sleep(4 * PROBE_PAUSE)
            for name, success in self._successes.items():
                if success.arrived <= limit:
                    when, error_text = time.strftime("%H:%M:%S", time.gmtime()), self._errors.get(name)
                    self._violation = f"at {when}, {name} had failed for over {UNREPORTED_MAX} s ({error_text}), and the status had no failure"

    def _keep_probing(self, application: str) -> None:
        """A request that hangs delays the next only briefly, but enough not to overload a slow database."""
        for number in itertools.count():
            request = threading.Thread(target=self._probe, args=[application, f"probe{number}"], daemon=True)
            request.start()
            request.join(2 * PROBE_PAUSE)
            time.sleep(PROBE_PAUSE)

    def _probe(self, application: str, name: str) -> None:
        method, port, path = PROBES[application]
        source, target = random.sample(range(1, bank.ACCOUNTS + 1), 2)
        headers = {"ce-specversion": "1.0", "ce-id": name, "ce-source": "/soak", "ce-type": "soak"}
        machine = random.choice([one for one in self._cluster.machines if not one.down] or self._cluster.machines)
        connection = http.client.HTTPConnection(address(machine.host), port, timeout=PROBE_TIMEOUT)
        sent, success = time.monotonic(), self._successes[application]
        try:
            connection.request(method, path.format(source=source, target=target, name=name), headers=headers)
            response = connection.getresponse()
            if response.status in (200, 202):
                success.sent, success.arrived = max(success.sent, sent), time.monotonic()
            else:
                self._errors[application] = f"{response.status} {response.read(200)!r}"
        except REQUEST_ERRORS as error:
            self._errors[application] = repr(error)
        finally:
            connection.close()
