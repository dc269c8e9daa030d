"""Three servers and two agents, each on a host of its own, with the workloads that a run observes."""

import base64
import http.client
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from network import Network, address, run

HERE = Path(__file__).resolve().parent
GUESTS = HERE.parent.parent / "wasm-examples" / "dist"
NODE_PORT = 30080
REPLICAS = 5
FENCED_REPLICAS = 3
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
FIXED_NODES = "/api/v1/nodes?labelSelector=!cloud.euston.dev/pool"
# For the machines of a node pool.
SPARE_HOSTS = [7, 8]
# In seconds. They are far enough apart to tell which one a timestamp has.
CLOCK_SKEWS = [-30 * 86400, -240, 0, 3600, 30 * 86400]
REQUEST_ERRORS = (OSError, http.client.HTTPException)


class Failure(Exception):
    """The cluster broke a guarantee, or did not recover."""


@dataclass(eq=False)
class Machine:
    name: str
    host: int
    directory: Path
    process: subprocess.Popen[bytes] | None = None
    # A load balancer's health checks would route clients away from it.
    down: bool = False
    _log_reader: subprocess.Popen[bytes] | None = None

    @property
    def is_server(self) -> bool:
        return self.name.startswith("s")

    def signal(self, number: int) -> None:
        """Signals the machine's main process and its node's."""
        assert self.process is not None
        self.signal_node(number)
        self.process.send_signal(number)

    def signal_node(self, number: int) -> None:
        assert self.process is not None
        command = ["pkill", f"-{number}", "--parent", str(self.process.pid), "--exact", "euston-node"]
        subprocess.run(command, check=False)

    def stop(self, number: int) -> None:
        assert self.process is not None
        self.process.send_signal(number)
        self.process.wait(120)
        self.process = None

    def mount_disk(self) -> None:
        """Puts the data directory on a file system of its own, in a sparse file that outlasts a failed run."""
        image = str(self.directory.with_suffix(".ext4"))
        self.directory.mkdir()
        run("truncate", "--size", "8G", image)
        run("mkfs.ext4", "-q", "-m", "0", image)
        run("mount", "-o", "loop,noinit_itable", image, str(self.directory))
        (self.directory / "lost+found").rmdir()

    def log_pipe(self) -> int:
        """A pipe to its log file."""
        if self._log_reader is None:
            with self.directory.with_suffix(".log").open("ab") as log:
                self._log_reader = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=log)
        assert self._log_reader.stdin is not None
        return self._log_reader.stdin.fileno()

    @contextmanager
    def log_blocked(self) -> Iterator[None]:
        assert self._log_reader is not None
        self._log_reader.send_signal(signal.SIGSTOP)
        os.waitpid(self._log_reader.pid, os.WUNTRACED)
        # Opened again, so that the machine's descriptor stays blocking.
        pipe = os.open(f"/proc/self/fd/{self.log_pipe()}", os.O_WRONLY | os.O_NONBLOCK)
        with suppress(BlockingIOError):
            while True:
                os.write(pipe, b" ")
        os.close(pipe)
        try:
            yield
        finally:
            self._log_reader.send_signal(signal.SIGCONT)

    def set_clock(self, skew: int) -> None:
        """Overwrites the file in place, with a fixed length, so that no reader finds it empty."""
        file = self.directory.with_suffix(".clock")
        file.touch()
        with file.open("r+") as clock:
            clock.write(f"{skew:+012}")

    def slow_fsync(self, seconds: float) -> None:
        self.directory.with_suffix(".fsync").write_text(str(round(seconds * 1000)))


def wait_for(what: str, problem: Callable[[], str | None], timeout: float = 180) -> None:
    deadline = time.monotonic() + timeout
    while True:
        try:
            state = problem()
        except REQUEST_ERRORS as error:
            state = repr(error)
        if state is None:
            return
        if time.monotonic() > deadline:
            raise Failure(f"no {what} after {timeout:.0f} s: {state}")
        time.sleep(0.5)


def remove_files(directory: Path) -> None:
    """Deletes the logs and data of a run."""
    for image in directory.glob("*.ext4"):
        run("umount", "--lazy", str(image.with_suffix("")))
    shutil.rmtree(directory, ignore_errors=True)


def is_ready(item: Any) -> bool:
    conditions = item.get("status", {}).get("conditions", [])
    ready = any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)
    return ready and "deletionTimestamp" not in item["metadata"]


class Cluster:
    def __init__(self, binary: Path, directory: Path, cloud: bool = False, movable_clocks: bool = False) -> None:
        self.binary, self.directory = binary, directory
        names = ["s1", "s2", "s3", "w1", "w2"]
        self.machines = [Machine(name, host, directory / name) for host, name in enumerate(names, 2)]
        self._libraries = [f"{directory}/slow_fsync.so"]
        if movable_clocks:
            if (library := next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)) is None:
                raise Failure("libfaketime is not installed")
            self._libraries.append(str(library))
            for machine in self.machines:
                machine.set_clock(0)
        self.servers = self.machines[:3]
        self.with_own_disk = self.servers[1]
        self.with_own_disk.mount_disk()
        self.network = Network([*(machine.host for machine in self.machines), *SPARE_HOSTS])
        self._server_flags = self._cloud_flags() if cloud else []
        run("cc", "-shared", "-fPIC", "-Wall", "-Werror", "-o", f"{directory}/slow_fsync.so", f"{HERE}/slow_fsync.c")
        self.start(self.servers[0], binary)
        token = directory / "s1" / "tokens" / "agent"
        wait_for("first server", lambda: None if token.exists() else "no token")
        self._tls = self._admin_tls()
        for role in ["server", "agent"]:
            shutil.copy(token.with_name(role), directory / f"{role}-token")
        for count, machine in enumerate(self.machines[1:], 2):
            self.start(machine, binary)
            wait_for(f"node {machine.name}", lambda: self.unready(FIXED_NODES, count))
        for guest in ["hello", "counter"]:
            run(str(binary), "image", "push", f"{GUESTS}/{guest}.wasm", f"{guest}:v1", *self.kubeconfig())
        for path, manifest in workloads():
            status, body = self.request(self.servers[0], "POST", path, manifest)
            if status != 201:
                raise Failure(f"POST {path}: {status} {body}")
        self.converge()

    def kubeconfig(self, server: Machine | None = None) -> list[str]:
        return ["--kubeconfig", f"{(server or self.servers[0]).directory}/kubeconfig"]

    def euston(self, *arguments: str, server: Machine | None = None) -> str:
        """Runs a command of the CLI until it succeeds, and returns its output."""
        output = ""

        def attempt() -> str | None:
            nonlocal output
            command = [str(self.binary), *arguments, *self.kubeconfig(server)]
            done = subprocess.run(command, capture_output=True, text=True, timeout=170, check=False)
            output = done.stdout
            return done.stderr if done.returncode else None

        wait_for(f"success of euston {' '.join(arguments)}", attempt)
        return output

    def start(self, machine: Machine, binary: Path, *flags: str, join: Machine | None = None) -> None:
        """Without `join`, every machine but the first server joins through that."""
        role = "server" if machine.is_server else "agent"
        command = [str(binary), role, "-v", "--name", machine.name, "--address", address(machine.host), *flags]
        command += ["--data-dir", str(machine.directory), "--eviction-hard", ""]
        if machine.is_server:
            command += self._server_flags
        if machine.name != "s1" or join is not None:
            url = f"https://{address((join or self.servers[0]).host)}:6443"
            command += ["--join" if machine.is_server else "--server", url, "--token", f"{self.directory}/{role}-token"]
        environment = {
            **os.environ,
            "LD_PRELOAD": " ".join(self._libraries),
            "FAKETIME_TIMESTAMP_FILE": str(machine.directory.with_suffix(".clock")),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
            "FSYNC_DELAY_FILE": str(machine.directory.with_suffix(".fsync")),
        }
        command, log = [*self.network.enter(machine.host), *command], machine.log_pipe()
        machine.process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)

    def request(self, server: Machine, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> tuple[int, Any]:
        connection = http.client.HTTPSConnection(address(server.host), 6443, timeout=20, context=self._tls)
        try:
            kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
            connection.request(method, path, None if body is None else json.dumps(body), {"content-type": kind, **(headers or {})})
            response = connection.getresponse()
            text = response.read()
            return response.status, json.loads(text) if text.startswith(b"{") else text
        finally:
            connection.close()

    def items(self, path: str, server: Machine | None = None) -> list[Any]:
        status, body = self.request(server or self.servers[0], "GET", path)
        if status != 200:
            raise http.client.HTTPException(f"GET {path}: {status} {body}")
        return list(body["items"])

    def converge(self) -> None:
        """Waits until every server serves reads, every node and pod is Ready, and every node port responds."""

        def problem() -> str | None:
            for machine in self.machines:
                if machine.process is not None and machine.process.poll() is not None:
                    raise Failure(f"{machine.name} exited with {machine.process.returncode}")
            for server in self.servers:
                self.items("/api/v1/namespaces", server)
            pods = {pod["metadata"]["name"] for pod in self.items(PODS)}
            if lost := {f"bare-{machine.name}" for machine in self.machines} - pods:
                raise Failure(f"bare pods were destroyed: {lost}")
            failed = [machine.name for machine in self.machines if get_application(machine) != 200]
            return (
                self.unready(FIXED_NODES, len(self.machines))
                or self.unready(PODS, REPLICAS + FENCED_REPLICAS + len(self.machines))
                or (f"the node port fails on {failed}" if failed else None)
            )

        wait_for("recovery", problem)
        for machine in self.machines:
            machine.down = False

    def pods(self) -> dict[str, tuple[str, str]]:
        """Each pod's name and node, by UID."""
        found: dict[str, tuple[str, str]] = {}

        def read() -> None:
            for pod in self.items(PODS):
                found[pod["metadata"]["uid"]] = (pod["metadata"]["name"], pod["spec"].get("nodeName", ""))

        wait_for("list of pods", read)
        return found

    def _cloud_flags(self) -> list[str]:
        hosts = {address(host): self.network.enter(host) for host in SPARE_HOSTS}
        config = {"binary": str(self.binary), "directory": f"{self.directory}/pool", "hosts": hosts}
        provider = {"command": sys.executable, "args": [f"{HERE}/provider.py"], "config": config}
        (self.directory / "cloud.yaml").write_text(json.dumps({"exec": provider}))
        return ["--cloud-provider", "exec", "--cloud-config", f"{self.directory}/cloud.yaml"]

    def unready(self, path: str, count: int) -> str | None:
        items = self.items(path)
        names = [item["metadata"]["name"] for item in items if not is_ready(item)]
        return f"{path} has {len(items)} of {count} items; not Ready: {names}" if names or len(items) != count else None

    def _admin_tls(self) -> ssl.SSLContext:
        kubeconfig = (self.directory / "s1" / "kubeconfig").read_text()
        fields = re.findall(r"([a-z-]+)-data\W+([\w+/=]+)", kubeconfig)
        pem = {name: base64.b64decode(value).decode() for name, value in fields}
        identity = self.directory / "admin.pem"
        identity.write_text(pem["client-certificate"] + pem["client-key"])
        tls = ssl.create_default_context(cadata=pem["certificate-authority"])
        tls.load_cert_chain(identity)
        return tls


def get_application(machine: Machine) -> int:
    connection = http.client.HTTPConnection(address(machine.host), NODE_PORT, timeout=10)
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        response.read()
        return response.status
    finally:
        connection.close()


def workloads() -> list[tuple[str, object]]:
    """A Deployment behind a node port, a StatefulSet whose pods log every 20 ms, and a bare pod on each node."""
    hello = {"name": "main", "image": "hello:v1", "ports": [{"containerPort": 80}]}
    counter = {"name": "main", "image": "counter:v1", "args": ["100000000", "20"]}

    def replicated(name: str, replicas: int, container: object) -> object:
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
        return {"metadata": {"name": name}, "spec": spec}

    service = {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80, "nodePort": NODE_PORT}]}
    return [
        ("/apis/apps/v1/namespaces/default/deployments", replicated("web", REPLICAS, hello)),
        ("/apis/apps/v1/namespaces/default/statefulsets", replicated("fenced", FENCED_REPLICAS, counter)),
        ("/api/v1/namespaces/default/services", {"metadata": {"name": "web"}, "spec": service}),
        *(
            (PODS, {"metadata": {"name": f"bare-{node}"}, "spec": {"nodeName": node, "containers": [hello]}})
            for node in ["s1", "s2", "s3", "w1", "w2"]
        ),
    ]
