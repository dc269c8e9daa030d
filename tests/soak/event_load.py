"""Publishes numbered events, and checks that each accepted one reaches every subscriber."""

import http.client
import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import orders
from applications import create
from cluster import GUESTS, REQUEST_ERRORS, Cluster, wait_for
from network import CLIENT, address
from releases import NAME, Releases

NAMESPACE, NODE_PORT = "events", 30084
BROKER_URL = f"http://broker-ingress.knative-eventing.svc.cluster.local/{NAMESPACE}/default"
# Each Trigger's Service. `worker` is an application that scales to zero. The subscriber of `held` fails except during checks, so
# that every fault meets a backlog.
TRIGGERS = {"direct": "sink", "worker": "worker", "held": "sink"}
PUBLISHERS, PAUSE = 3, 0.2
CLIENTS = PUBLISHERS + orders.WRITERS


class Events:
    def __init__(self, cluster: Cluster) -> None:
        self.responses: Counter[str] = Counter()
        self._cluster = cluster
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        self._accepted: set[str] = set()
        self._delivered: dict[str, Counter[str]] = {name: Counter() for name in [*TRIGGERS, NAME]}
        self._is_checking = False
        self._publishers = threading.Semaphore(CLIENTS)
        self._deploy(self._serve())
        self.releases = Releases(cluster, NAMESPACE)
        self.orders = orders.Orders(cluster, NAMESPACE)
        self.check()
        for _ in range(orders.WRITERS):
            threading.Thread(target=self.orders.run, args=[self._publishers], daemon=True).start()
        for publish in [self._publish_from_pod] * (PUBLISHERS - 1) + [self._publish_to_api]:
            threading.Thread(target=self._run, args=[publish], daemon=True).start()

    def snapshot(self) -> set[str]:
        """The events that have been accepted."""
        with self._lock:
            return set(self._accepted)

    def duplicates(self) -> dict[str, int]:
        with self._lock:
            return {name: counts.total() - len(counts) for name, counts in self._delivered.items()}

    @contextmanager
    def paused(self) -> Iterator[None]:
        """No event is in flight within this context."""
        for _ in range(CLIENTS):
            self._publishers.acquire()
        try:
            yield
        finally:
            self._publishers.release(CLIENTS)

    def roll_back(self, snapshot: set[str]) -> None:
        """Expects only the events from before a backup. Call it while the publishers are paused."""
        with self._lock:
            self._accepted = snapshot

    def check(self) -> None:
        """Waits until events are accepted again, and until all accepted ones are delivered."""
        for publish in [self._publish_from_pod, self._publish_to_api]:

            def refusal(publish: Callable[[dict[str, str]], int] = publish) -> str | None:
                status = self._publish(publish)
                return None if status == 202 else str(status)

            wait_for("accepted event", refusal)
        expected = self.snapshot()

        def missing() -> str | None:
            with self._lock:
                lost = {name: expected - counts.keys() for name, counts in self._delivered.items()}
            return "; ".join(f"{name} lacks {len(ids)}, such as {min(ids)}" for name, ids in lost.items() if ids) or None

        self._is_checking = True
        wait_for("delivery of all accepted events", missing)
        self._is_checking = False
        self.orders.check()

    def _receive(self, trigger: str, number: str, data: bytes) -> int:
        if trigger == "held" and not self._is_checking:
            return 503
        if trigger == orders.NAME:
            self.orders.receive(int(data))
        # An event with other data counts as lost.
        elif data == f'"{number}"'.encode():
            with self._lock:
                self._delivered[trigger][number] += 1
        return 202

    def _serve(self) -> int:
        receive = self._receive

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                data = self.rfile.read(int(self.headers["content-length"]))
                self.send_response(receive(self.path.split("/")[1], self.headers["ce-id"], data))
                self.send_header("content-length", "0")
                self.end_headers()

            def log_message(self, format: str, *args: object) -> None:
                pass

        class Server(ThreadingHTTPServer):
            request_queue_size = 1024

            def handle_error(self, request: object, client_address: object) -> None:
                """Faults reset connections."""

        server = Server((address(CLIENT), 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return server.server_port

    def _deploy(self, sink_port: int) -> None:
        def add(version: str, kind: str, name: str, metadata: dict[str, object], **fields: object) -> None:
            root = "api" if version == "v1" else "apis"
            manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name, **metadata}, **fields}
            create(self._cluster, f"/{root}/{version}/namespaces/{NAMESPACE}/{kind.lower()}s", manifest)

        def relay(name: str, replicas: int, annotations: dict[str, str]) -> None:
            container = {"name": "main", "image": "relay:v1", "env": [{"name": "TARGET", "value": "http://sink"}]}
            template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
            spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
            add("apps/v1", "Deployment", name, {"annotations": annotations}, spec=spec)

        self._cluster.euston("image", "push", f"{GUESTS}/relay.wasm", "relay:v1")
        create(self._cluster, "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        slice_ = {"addressType": "IPv4", "endpoints": [{"addresses": [address(CLIENT)]}], "ports": [{"port": sink_port}]}
        add("discovery.k8s.io/v1", "EndpointSlice", "sink", {"labels": {"kubernetes.io/service-name": "sink"}}, **slice_)
        add("v1", "Service", "sink", {}, spec={"ports": [{"port": 80}]})
        relay("worker", 1, {"euston.dev/scale-to-zero": "2s"})
        add("v1", "Service", "worker", {}, spec={"selector": {"app": "worker"}, "ports": [{"port": 80}]})
        relay("producer", 3, {})
        node_port = {"type": "NodePort", "selector": {"app": "producer"}, "ports": [{"port": 80, "nodePort": NODE_PORT}]}
        add("v1", "Service", "producer", {}, spec=node_port)
        delivery = {"retry": 1000, "backoffPolicy": "linear", "backoffDelay": "PT3S", "timeout": "PT20S"}
        add("eventing.knative.dev/v1", "Broker", "default", {}, spec={"delivery": delivery})
        for name, service in TRIGGERS.items():
            subscriber = {"ref": {"apiVersion": "v1", "kind": "Service", "name": service}, "uri": f"/{name}"}
            add("eventing.knative.dev/v1", "Trigger", name, {}, spec={"broker": "default", "subscriber": subscriber})
        path = f"/apis/eventing.knative.dev/v1/namespaces/{NAMESPACE}/triggers"
        wait_for("Ready Triggers", lambda: self._cluster.unready(path, len(TRIGGERS)))

    def _publish(self, publish: Callable[[dict[str, str]], int]) -> int:
        number = f"e{next(self._numbers)}"
        status = publish({"ce-specversion": "1.0", "ce-id": number, "ce-source": "/soak", "ce-type": "soak"})
        if status == 202:
            with self._lock:
                self._accepted.add(number)
        return status

    def _publish_from_pod(self, headers: dict[str, str]) -> int:
        # Also machines that are down: a paused or partitioned leader is what could accept an event that it cannot store.
        connection = http.client.HTTPConnection(address(random.choice(self._cluster.machines).host), NODE_PORT, timeout=20)
        try:
            connection.request("POST", f"/send?to={BROKER_URL}", f'"{headers["ce-id"]}"', headers)
            return connection.getresponse().status
        finally:
            connection.close()

    def _publish_to_api(self, headers: dict[str, str]) -> int:
        path = f"/euston/v1/brokers/{NAMESPACE}/default/events"
        return self._cluster.request(random.choice(self._cluster.servers), "POST", path, headers["ce-id"], headers)[0]

    def _run(self, publish: Callable[[dict[str, str]], int]) -> None:
        while True:
            time.sleep(PAUSE)
            with self._publishers:
                try:
                    outcome = str(self._publish(publish))
                except REQUEST_ERRORS as error:
                    outcome = type(error).__name__
            with self._lock:
                self.responses[outcome] += 1
