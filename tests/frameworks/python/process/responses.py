"""The same requests go to one native process and to a pod."""

import hashlib
import http.client
import json
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from conversations import converse, going_away
from harness import Project, assert_equal, connect, get, output, until

# They belong to the server, have a time, or have the order of a set.
UNCOMPARED = {"date", "server", "connection", "set-cookie", "allow", "transfer-encoding"}
MEBIBYTE = bytes(1 << 20)
LIMIT = "limits.memory = '128Mi'"
# More than the pod's memory.
STREAM_MEBIBYTES = 160
COMMON: list[tuple[str, str, Any]] = [
    ("GET", "/echo/a%20b/%C3%BC?x=%26&y=1+2", None),
    ("HEAD", "/echo/head", None),
    ("GET", "/echo/empty?status=204", None),
    ("POST", "/echo/nothing?status=418", b""),
    ("PATCH", "/echo/sized", MEBIBYTE),
    ("POST", "/echo/chunked", [b"a", MEBIBYTE, b"z"]),
    ("DELETE", "/echo/method", None),
    ("GET", "/missing", None),
    ("GET", "/fail", None),
    ("GET", "/download?mebibytes=3", None),
    ("GET", "/download?mebibytes=1&break", None),
    ("GET", f"/download?mebibytes={STREAM_MEBIBYTES}", None),
    ("POST", "/upload", [MEBIBYTE] * STREAM_MEBIBYTES),
]


class Client:
    def __init__(self, port: int) -> None:
        self.port, self.cookie = port, "a=b"
        self.seen: list[object] = []

    def send(self, method: str, path: str, body: Any = None) -> None:
        with connect(self.port) as connection:
            connection.request(method, path, body, {"cookie": self.cookie, "x-note": "ä: b"})
            try:
                response = connection.getresponse()
                content = response.read()
            except (http.client.IncompleteRead, ConnectionError):
                self.seen.append((path, "broke off"))
                return
        self.cookie = response.getheader("set-cookie", self.cookie).partition(";")[0]
        headers = sorted((name.lower(), value) for name, value in response.getheaders() if name.lower() not in UNCOMPARED)
        # The node states the length of a body that it has in one piece, where the native servers send chunks.
        headers = [header for header in headers if header != ("content-length", str(len(content)))]
        self.seen.append((path, response.status, headers, content if len(content) < 1000 else hashlib.sha256(content).hexdigest()))

    def send_common(self, notes: int) -> list[object]:
        for request in COMMON:
            self.send(*request)
        with connect(self.port) as connection:
            connection.request("GET", "/download?mebibytes=1000000")
            with connection.getresponse() as response:
                response.read(1)
        until(f"the application has {notes} notes", lambda: len(json.loads(get(self.port, "/fired"))) >= notes)
        return [*self.seen, sorted(json.loads(get(self.port, "/fired")))]


def use_flask(client: Client) -> list[object]:
    for path in ("/user", "/state", "/login", "/threads", "/state"):
        client.send("GET", path)
    # A handler's sandbox would end meanwhile.
    time.sleep(1.5)
    for body in (b"[" * 100_000, b'{"a":' * 100_000, b"[" * 500 + b"]" * 500):
        client.send("POST", "/nested", body)
    for path in ("/user", "/state", "/threads"):
        client.send("GET", path)
    with ThreadPoolExecutor(5) as pool:
        client.seen += pool.map(get, [client.port] * 10, ["/alone"] * 10)
    client.seen += [converse(client.port, path) for path in ("/socket?name=%C3%BC", "/missing")]
    return client.send_common(notes=7)


def use_starlette(client: Client) -> list[object]:
    for path in ("/background", "/django/interleave?name=a", "/django/interleave?name=b", "/django/missing?name=c"):
        client.send("GET", path)
    with connect(client.port) as connection:
        # With a length, the node would buffer it, and the application would never see it break off.
        connection.request("POST", "/upload", b"4000000\r\n" + MEBIBYTE * 20, {"transfer-encoding": "chunked"})
    with ThreadPoolExecutor(20) as pool:
        client.seen += [sorted(pool.map(get, [client.port] * 20, [path] * 20)) for path in ("/meet", "/meet_blocking")]
    client.seen += [converse(client.port, path) for path in ("/socket?name=%C3%BC", "/channel/room", "/socket?name=refused", "/socket?name=denied", "/missing")]
    client.seen.append(converse(client.port, "/socket", subprotocols=["b", "a"]))
    return client.send_common(notes=8)


def wsgi(project: Project) -> None:
    with project.deployed("web", "web.py:app", LIMIT) as pod, project.native("gunicorn", "web:app", "--bind=fd://{}") as native:
        assert_equal(use_flask(Client(native)), use_flask(Client(pod)))
        with connect(pod) as connection:
            connection.request("GET", "/exit")
            assert connection.getresponse().status == 500
        assert json.loads(get(pod, "/state"))["visits"] == 4
        with going_away(pod):
            log = project.stop("web")
        assert "LookupError: in the middle" in log and log.endswith("atexit ran\n"), log


def asgi(project: Project) -> None:
    command = "args = ['uvicorn', 'service:app', '--host', '0.0.0.0', '--port=9']"
    with project.deployed("service", "web.py:app", f"{LIMIT}\n{command}") as pod, project.native("uvicorn", "service:app", "--fd={}", "--log-level=critical") as native:
        assert_equal(use_starlette(Client(native)), use_starlette(Client(pod)))
        with connect(pod) as connection:
            connection.request("GET", "/echo/header?note=a%0Aset-cookie:b")
            response = connection.getresponse()
            assert (response.status, response.getheader("set-cookie")) == (500, None)
        assert get(pod, get(pod, "/django/link?name=env.py") + "?name=a") == (project.path / "schema/env.py").read_text()
        for path in ("../web.py", "%2e%2e/web.py", "/0/web.py", "versions", "%00"):
            with connect(pod) as connection:
                connection.request("GET", f"/django/static/{path}?name=a")
                assert connection.getresponse().status == 404, path
        with going_away(pod):
            log = project.stop("service")
        assert log.count("the WebSocket open ended with 1001") == 20, log
        assert "LookupError: in a view" in log and "the handler ran\n" in log and log.endswith("the lifespan ended\n"), log


def own_server(project: Project) -> None:
    settings = "port = 8081\nprotocol = 'http'\nenv.SERVER = "
    with project.deployed("own", "own_server.py", f"{settings}'uvicorn'") as pod, project.native("uvicorn", "service:app", "--fd={}", "--log-level=critical") as native:
        assert_equal(converse(native, "/socket?name=open")[3:], converse(pod, "/socket?name=open")[3:])
        assert output(project.execute("own", "NOTE=a b", "python", "-c", "import os; print(os.environ['NOTE'])")) == "a b\n"
        assert "Uvicorn running on" in (log := project.stop("own")) and "the lifespan ended\n" in log, log
    with project.deployed("files", "own_server.py", f"{settings}'files'") as pod:
        assert get(pod, "/worker.py") == (project.path / "worker.py").read_text()
    done = project.try_deploy("unset", "web.py", "args = ['own_server.py']\nenv.SERVER = 'files'\ntimeout = '20s'")
    project.run(project.euston, "app", "delete", "--yes", "unset")
    assert done.returncode != 0 and 'write `protocol = "http"`' in done.stderr, done
