"""Runs the project in a pod and natively."""

import contextlib
import http.client
import json
import os
import shlex
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

PATIENCE = 120
# The address of the test's own servers, for a pod.
HOST = "host.euston.internal"
# The caller kills this process after its timeout, so no cleanup runs. The kernel then ends each child with this prefix.
WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"]
SYSTEM = Path(__file__).resolve().parents[2] / "system"
Done = subprocess.CompletedProcess[str]


def until(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not is_done():
        assert time.monotonic() < deadline, f"waited until {what}"
        time.sleep(0.1)


def output(done: Done) -> str:
    assert done.returncode == 0, f"{done.args}: {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def assert_equal(native: list[Any], pod: list[Any]) -> None:
    differences = [f"native: {one}\n   pod: {other}" for one, other in zip(native, pod, strict=True) if one != other]
    assert not differences, "\n".join(["", *differences])


def connect(port: int) -> contextlib.closing[http.client.HTTPConnection]:
    return contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE))


def get(port: int, path: str) -> str:
    with connect(port) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        assert response.status == 200, (path, response.status, response.read())
        return response.read().decode()


@dataclass
class Project:
    euston: Path
    path: Path

    def run(self, *command: str | Path, stdin: str = "") -> Done:
        return subprocess.run([*WITH_PARENT, *command], cwd=self.path, input=stdin, capture_output=True, text=True, timeout=3 * PATIENCE)

    def try_deploy(self, name: str, entry: str, settings: str, *flags: str) -> Done:
        (self.path / "euston.toml").write_text(f"edition = 2\nname = '{name}'\nbuild = {{adapter = 'python', entry = '{entry}'}}\n{settings}")
        return self.run(self.euston, "deploy", *flags)

    @contextlib.contextmanager
    def deployed(self, name: str, entry: str, settings: str = "") -> Iterator[int]:
        """Yields the application's port, or 0."""
        try:
            url = output(self.try_deploy(name, entry, f"env.GREETING = 'Hello'\nenv.EMPTY = ''\n{settings}"))
            yield int(url.strip().rstrip("/").rpartition(":")[2] or 0)
            assert not any(status["restartCount"] for pod in self.pods(name) for status in pod["status"].get("containerStatuses", ()))
        except BaseException:
            print(self.run("kubectl", "logs", f"deploy/{name}", "--tail=60").stdout, file=sys.stderr)
            raise
        finally:
            self.run(self.euston, "app", "delete", "--yes", name)

    def pods(self, name: str) -> list[Any]:
        return list(json.loads(output(self.run("kubectl", "get", "pods", f"-lapp={name}", "-ojson")))["items"])

    def execute(self, name: str, *command: str, stdin: str = "") -> Done:
        return self.run("kubectl", "exec", "-i", f"deploy/{name}", "--", *command, stdin=stdin)

    def compare_system(self, name: str, *flags: str) -> None:
        """Runs random file, lock and socket operations."""
        commands = "--native", shlex.join([sys.executable, "interpreter.py"]), "--pod", "python interpreter.py"
        output(self.run(sys.executable, "-B", SYSTEM / "compare.py", "python", "--deployment", name, *commands, *flags))

    def stop(self, name: str) -> str:
        """Returns the whole log of a pod that has already written to it."""
        with (self.path.parent / "log").open("w") as file, started(["kubectl", "logs", "-f", f"deploy/{name}"], stdout=file) as logs:
            until("the log is being followed", lambda: os.path.getsize(file.name))
            output(self.run("kubectl", "scale", f"deploy/{name}", "--replicas=0"))
            logs.wait(PATIENCE)
        return Path(file.name).read_text()

    @contextlib.contextmanager
    def native(self, *command: str) -> Iterator[int]:
        """`{}` in the command stands for the descriptor of a listening socket."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            words = [sys.executable, "-B", "-m", *(word.format(listener.fileno()) for word in command)]
            env = {**os.environ, "GREETING": "Hello", "HOME": str(self.path.parent)}
            with started(words, cwd=self.path, env=env, pass_fds=[listener.fileno()]):
                yield listener.getsockname()[1]


@contextlib.contextmanager
def started(command: list[Any], **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    process = subprocess.Popen([*WITH_PARENT, *command], **options)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(40)
        finally:
            process.kill()
