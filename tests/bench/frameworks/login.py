#!/usr/bin/env python3
"""Compares the password check of a Django and a Werkzeug login, in a pod and under gunicorn."""

import argparse
import os
import signal
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from measure import Command, family, free_port, responds, run, started, until
from run import Cluster, row

REQUIREMENTS = "django==5.2.20\ngunicorn==27.0.1\nwerkzeug==3.1.3\n"
SETTINGS = "edition = 2\nname = 'login'\nbuild = {adapter = 'python', entry = 'app.py'}\nlimits.memory = '256Mi'\nrollout-check = false\n"
APPLICATION = """
from functools import partial

from django.conf import settings
from django.contrib.auth.hashers import check_password, make_password
from werkzeug.security import check_password_hash, generate_password_hash

settings.configure()
CHECKS = {
    "/django": partial(check_password, "secret", make_password("secret")),
    "/werkzeug": partial(check_password_hash, generate_password_hash("secret"), "secret"),
}

def app(environ, start_response):
    start_response("200 OK", [])
    return [str(CHECKS.get(environ["PATH_INFO"], bool)()).encode()]
"""


def cpu_ms(pid: int) -> float:
    return sum(int(file.read_text().split()[0]) for path in family(pid) for file in path.glob("task/*/schedstat")) / 1e6


def login_ms(pid: int, port: int, path: str) -> tuple[float, float]:
    """The elapsed time and the CPU time."""
    cpu, start = cpu_ms(pid), time.perf_counter()
    until(f"port {port} responds", lambda: responds(port, path, b"True"), 0.1)
    return (time.perf_counter() - start) * 1000, cpu_ms(pid) - cpu


def compare(euston: Path, rounds: int, scratch: Path) -> None:
    project, data, port = scratch / "login", scratch / "data", free_port()
    project.mkdir()
    for name, text in {"requirements.txt": REQUIREMENTS, "euston.toml": SETTINGS, "app.py": APPLICATION}.items():
        (project / name).write_text(text)
    run([sys.executable, "-m", "venv", "venv"], scratch)
    run([scratch / "venv/bin/pip", "install", "--no-compile", "-r", "requirements.txt"], project)
    ports = [f"--{name}-port={free_port()}" for name in ("peer", "api", "agent")]
    server: Command = [euston, "server", "--address=127.0.0.1", "--data-dir", data, *ports, "--ingress-http=off", "--ingress-https=off", "--eviction-hard="]
    gunicorn: Command = [scratch / "venv/bin/gunicorn", "app:app", "--log-level=warning", f"--bind=127.0.0.1:{port}"]
    with started(server, scratch) as pid, started(gunicorn, project) as peer:
        until("the cluster has a kubeconfig", (data / "kubeconfig").exists, 0.1)
        sides = [(pid, Cluster(euston, project, data / "kubeconfig", pid).deploy()), (peer, port)]
        for name in ("django", "werkzeug"):
            results = [[login_ms(*side, f"/{name}") for side in sides] for _ in range(rounds + 1)][1:]
            for index, figure in enumerate(("login, ms", "CPU time of a login, ms")):
                row(f"{name}: {figure}", *(median(one[side][index] for one in results) for side in (0, 1)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("euston", type=lambda text: Path(text).resolve(), help="the binary to measure")
    parser.add_argument("--rounds", type=int, default=7, help="to take the median of")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ.pop("RUST_BACKTRACE", None)
    print("| Measurement | Euston | Native | Ratio |\n| --- | --- | --- | --- |")
    with tempfile.TemporaryDirectory(prefix="euston-bench-") as scratch:
        os.environ.update(EUSTON_OPTIMIZED_ONLY="true", XDG_RUNTIME_DIR=scratch)
        compare(options.euston, options.rounds, Path(scratch))


if __name__ == "__main__":
    main()
