"""Applications with a SQLite database on a claim and a Secret, and the check that their data is whole."""

import http.client
import json
import random
import re
import secrets
import threading

from cluster import GUESTS, REQUEST_ERRORS, Cluster, Failure, wait_for
from network import address

NAMESPACE = "data"
INSERT_PAUSE = 0.3
POOL_TAINT = {"key": "pool", "effect": "NoSchedule"}


class Application:
    """Each request inserts a row and returns their number, which must exceed every number that was returned before."""

    def __init__(self, cluster: Cluster, name: str, node_port: int, placement: dict[str, object]) -> None:
        self.name, self.rows = name, 0
        # Held while a restore may take the database back.
        self.lock = threading.RLock()
        self._cluster, self._node_port, self._secret = cluster, node_port, secrets.token_hex(8)
        self._loss: str | None = None
        core, meta, labels = f"/api/v1/namespaces/{NAMESPACE}", {"name": name}, {"app": name}
        variable = {"name": "SPIN_VARIABLE_COOKIE", "valueFrom": {"secretKeyRef": {"name": name, "key": "cookie"}}}
        container = {"name": "main", "image": "probe:v1", "env": [variable], "volumeMounts": [{"name": "data", "mountPath": "/.spin"}]}
        pod = {"containers": [container], "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}], **placement}
        deployment = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        service = {"type": "NodePort", "selector": labels, "ports": [{"port": 80, "nodePort": node_port}]}
        create(cluster, f"{core}/secrets", {"metadata": meta, "stringData": {"cookie": self._secret}})
        create(cluster, f"{core}/persistentvolumeclaims", {"metadata": meta, "spec": claim})
        create(cluster, f"{core}/services", {"metadata": meta, "spec": service})
        create(cluster, f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments", {"metadata": meta, "spec": deployment})
        cluster.euston("kv", "put", "-n", NAMESPACE, name, self._secret)
        self.check()
        threading.Thread(target=self._write, daemon=True).start()

    def check(self) -> None:
        wait_for(f"insert into {self.name}", self._insert)
        if self._loss is not None:
            raise Failure(self._loss)
        wait_for(f"Secret in {self.name}", lambda: None if self._secret in self._get("/variable?cookie") else "it differs")
        if self._cluster.euston("kv", "get", "-n", NAMESPACE, self.name).strip() != self._secret:
            raise Failure(f"the bucket of {self.name} has changed")

    def _write(self) -> None:
        pause = threading.Event()
        while not pause.wait(INSERT_PAUSE):
            try:
                self._insert()
            except REQUEST_ERRORS:
                continue

    def _insert(self) -> str | None:
        with self.lock:
            text = self._get("/sqlite?default")
            match = re.fullmatch(r"Ok\((\d+)\)", text)
            if match is None:
                return text
            if int(match[1]) <= self.rows:
                self._loss = f"{self.name} has {match[1]} rows after {self.rows} were acknowledged"
            self.rows = int(match[1])
            return None

    def _get(self, path: str) -> str:
        machine = random.choice([one for one in self._cluster.machines if not one.down] or self._cluster.machines)
        connection = http.client.HTTPConnection(address(machine.host), self._node_port, timeout=10)
        try:
            connection.request("GET", path)
            return connection.getresponse().read().decode()
        finally:
            connection.close()


def create(cluster: Cluster, path: str, manifest: object) -> None:
    def attempt() -> str | None:
        status, body = cluster.request(cluster.servers[0], "POST", path, manifest)
        return None if status in (201, 409) else f"{status} {body}"

    wait_for(f"POST {path}", attempt)


def deploy(cluster: Cluster) -> list[Application]:
    """The application `ledger` on an agent, and `pooled` on the machine that a node pool creates for it."""
    status = json.loads(cluster.euston("encryption", "status", "-o", "json"))
    if status["dataKey"] is None:
        raise Failure(f"encryption at rest is off: {status}")
    cluster.euston("image", "push", f"{GUESTS}/spin-probe.wasip1.wasm", "probe:v1")
    create(cluster, "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    spec = {"maxSize": 2, "scaleDownDelay": "10s", "capacity": {"cpu": "2", "memory": "2Gi"}, "taints": [POOL_TAINT]}
    pool = {"apiVersion": "cloud.euston.dev/v1", "kind": "NodePool", "metadata": {"name": "pool"}, "spec": spec}
    create(cluster, "/apis/cloud.euston.dev/v1/nodepools", pool)
    agents = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["w1", "w2"]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [agents]}}}
    in_pool: dict[str, object] = {"nodeSelector": {"cloud.euston.dev/pool": "pool"}, "tolerations": [{**POOL_TAINT, "operator": "Exists"}]}
    return [Application(cluster, "ledger", 30081, {"affinity": affinity}), Application(cluster, "pooled", 30082, in_pool)]
