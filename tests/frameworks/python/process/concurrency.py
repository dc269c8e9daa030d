"""Concurrent requests in one process, and in several."""

import json
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

from harness import HOST, PATIENCE, Project, connect, get, output, until
from peers import Http, Server

REQUESTS, CLIENTS = 3000, 24
SEED = os.environ.get("EUSTON_SEED", "0")


def send(port: int, peer: str, name: str, retries: int = 30) -> set[int]:
    """Returns how many rows the request may have left."""
    rng = random.Random(f"client {name}")
    trace, path, query = f"{rng.getrandbits(128):032x}", "/interleave", {"name": name}
    if rng.random() < 0.2:
        path = "/django/interleave"
    else:
        query |= {"peer": peer} if rng.random() < 0.08 else {}
        query |= {"ending": rng.choice(["commit", "rollback", "forget"])} if rng.random() < 0.08 else {}
    rows = 2 if query.get("ending") == "commit" else 0
    with connect(port) as connection:
        connection.request("GET", f"{path}?{urlencode(query)}", headers={"traceparent": f"00-{trace}-0000000000000001-01"})
        if rng.random() < 0.15:
            time.sleep(rng.random() / 10)
            return {0, rows}
        response = connection.getresponse()
        # Clients that leave add load, which a slow machine sheds.
        if response.status == 503 and response.getheader("retry-after") and retries:
            time.sleep(1)
            return send(port, peer, name, retries - 1)
        assert response.status == 200, (path, query, response.status, response.read())
        seen = json.load(response)
    assert seen["names"][0] == "unset" and set(seen["names"][1:]) == {name}, (query, seen)
    assert [header[3:35] for header in seen["traces"]] == [trace, trace] * ("peer" in query), (query, trace, seen)
    return {rows}


def interleaving(project: Project) -> None:
    with project.deployed("mixed", "service.py:app") as port, Server(Http) as peer, ThreadPoolExecutor(CLIENTS) as pool:
        assert get(port, "/call?url=http://mixed/trace").startswith("00-")
        names = [f"{SEED}.{index}" for index in range(REQUESTS)]
        allowed = list(pool.map(lambda name: send(port, f"http://{HOST}:{peer.port}/", name), names))
        rows = json.loads(get(port, "/entries"))
        wrong = {name: rows.get(name) for name, counts in zip(names, allowed) if rows.get(name, 0) not in counts}
        assert rows and not wrong, wrong


def workers(project: Project) -> None:
    with project.deployed("pair", "web.py:app", "sandbox.workers = 2") as port, ThreadPoolExecutor(2) as pool, Server(Http) as peer:
        (old,) = project.pods("pair")
        probe = {"httpGet": {"path": "/identity", "port": old["spec"]["containers"][0]["ports"][0]["containerPort"]}}
        probe |= {"periodSeconds": 1, "timeoutSeconds": 2, "failureThreshold": 2, "initialDelaySeconds": 3}
        patch = [{"op": "add", "path": "/spec/template/spec/containers/0/livenessProbe", "value": probe}]
        output(project.run("kubectl", "patch", "deploy/pair", "--type=json", "-p", json.dumps(patch)))
        until("the pod is replaced", lambda: all(pod["metadata"]["uid"] != old["metadata"]["uid"] for pod in project.pods("pair")))

        slow = f"/identity?after=http://{HOST}:{peer.port}/hold"
        first = pool.submit(get, port, slow)
        assert peer.is_holding.wait(PATIENCE)
        (idle,) = {get(port, "/identity") for _ in range(20)}
        second = pool.submit(get, port, slow)
        # Long enough for the probe to fail, if it waited for a worker.
        time.sleep(9)
        peer.may_respond.set()
        assert first.result() != idle == second.result()
        assert first.result().split()[1] != idle.split()[1], "the workers have one process ID"
