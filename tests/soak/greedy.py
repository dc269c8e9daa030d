"""A namespace that takes all it can during the whole run, and a round in which that must not fail another application's request."""

import asyncio
import random
import resource
import threading
import time
from collections import Counter
from dataclasses import dataclass

from applications import create
from cluster import GUESTS, REQUEST_ERRORS, Cluster, Failure, Machine, get_application, wait_for
from network import address

NAMESPACE = "greedy"
# More than the streams of one HTTP/2 connection to the API server.
SECRETS = 1100
ROUND_SECONDS = 15
RESPONSE_TIMEOUT = 30
# A connection that a fault has broken silently is replaced after this time.
HOLD_SECONDS = 300


@dataclass(frozen=True)
class Flood:
    """The clients of one application. They all enter through the first server, and its pod is on an agent."""

    name: str
    node_port: int
    clients: int
    # Without a path, they send nothing.
    path: str | None
    reads: bool = True
    cpu: str = "1"


STREAMS = Flood("streams", 30090, 2200, "/events?n=1000&ms=20000")
FLOODS = [
    STREAMS,
    Flood("silent", 30091, 500, None),
    Flood("unread", 30092, 20, "/bytes?n=100000000", reads=False),
    Flood("compute", 30093, 100, "/work?n=20000000", cpu="100m"),
    Flood("keyvalue", 30094, 100, "/count?key=greedy"),
]


class Greedy:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._open: Counter[str] = Counter()
        self._responses: Counter[tuple[str, str]] = Counter()
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        cluster.euston("image", "push", f"{GUESTS}/streams.wasm", "streams:v1")
        create(cluster, "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        for flood in FLOODS:
            self._deploy(flood)
        wait_for("greedy pods", lambda: cluster.unready(f"/api/v1/namespaces/{NAMESPACE}/pods", len(FLOODS)))
        tls = [{"hosts": [f"h{number}.greedy.example"], "secretName": f"s{number}"} for number in range(SECRETS)]
        ingress = {"metadata": {"name": "hosts"}, "spec": {"tls": tls, "rules": [{"host": "h0.greedy.example"}]}}
        create(cluster, f"/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/ingresses", ingress)
        threading.Thread(target=lambda: asyncio.run(self._run()), daemon=True).start()

    def round(self) -> list[Machine]:
        """Without a fault, every request to the checked application succeeds through every node."""
        wait_for("greedy load", self._missing_load)
        deadline = time.monotonic() + ROUND_SECONDS
        while time.monotonic() < deadline:
            for machine in self._cluster.machines:
                try:
                    result = str(get_application(machine))
                except REQUEST_ERRORS as error:
                    result = repr(error)
                if result != "200":
                    raise Failure(f"beside the greedy namespace, a request through {machine.name} got {result}")
            time.sleep(0.05)
        return []

    def summary(self) -> str:
        counts = ", ".join(f"{name} {status}: {count}" for (name, status), count in sorted(self._responses.copy().items()))
        return f"The greedy namespace's responses: {counts}"

    def _missing_load(self) -> str | None:
        if unserved := [flood.name for flood in FLOODS if flood.path and not self._responses[flood.name, "200"]]:
            return f"no request to {unserved} has succeeded"
        streams = self._open[STREAMS.name]
        return f"{streams} of {STREAMS.clients} event streams are open" if streams < STREAMS.clients * 0.95 else None

    def _deploy(self, flood: Flood) -> None:
        meta, labels = {"name": flood.name}, {"app": flood.name}
        agents = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["w1", "w2"]}]}
        affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [agents]}}}
        container = {"name": "main", "image": "streams:v1", "resources": {"requests": {"cpu": "10m"}, "limits": {"cpu": flood.cpu}}}
        pod = {"containers": [container], "affinity": affinity, "terminationGracePeriodSeconds": 1}
        deployment = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        service = {"type": "NodePort", "selector": labels, "ports": [{"port": 80, "nodePort": flood.node_port}]}
        create(self._cluster, f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments", {"metadata": meta, "spec": deployment})
        create(self._cluster, f"/api/v1/namespaces/{NAMESPACE}/services", {"metadata": meta, "spec": service})

    async def _run(self) -> None:
        await asyncio.gather(*(self._client(flood) for flood in FLOODS for _ in range(flood.clients)))

    async def _client(self, flood: Flood) -> None:
        while True:
            await asyncio.sleep(random.uniform(0, max(4, flood.clients / 100)))
            try:
                await self._request(flood)
            except OSError:
                self._responses[flood.name, "broken"] += 1

    async def _request(self, flood: Flood) -> None:
        connecting = asyncio.open_connection(address(self._cluster.servers[0].host), flood.node_port)
        reader, writer = await asyncio.wait_for(connecting, RESPONSE_TIMEOUT)
        try:
            if flood.path is not None:
                writer.write(f"GET {flood.path} HTTP/1.1\r\nhost: greedy.example\r\nconnection: close\r\n\r\n".encode())
                line = await asyncio.wait_for(reader.readline(), RESPONSE_TIMEOUT)
                status = line[9:12].decode() or "broken"
                self._responses[flood.name, status] += 1
                if status != "200":
                    return
            await self._hold(flood, reader)
        finally:
            writer.close()

    async def _hold(self, flood: Flood, reader: asyncio.StreamReader) -> None:
        self._open[flood.name] += 1
        try:
            if not flood.reads:
                await asyncio.sleep(RESPONSE_TIMEOUT)
                return
            while await asyncio.wait_for(reader.read(4096), HOLD_SECONDS):
                pass
        finally:
            self._open[flood.name] -= 1
