#!/usr/bin/env python3
"""Measures how soon a second application of a language is Ready, and the memory of many.

It builds Django, Flask, Express, Hono and Koa in process mode, and times `euston deploy --no-build`, which includes the push and a
first request. A watch sees each Deployment's creation and readiness. Further applications are copies with another digest, so that each
has its own snapshot. Memory is the PSS of the server and its node, after five requests to each.
"""

import argparse
import itertools
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Thread
from urllib.request import urlopen

from measure import memory_mib, run, until
from run import PATH, PROJECTS, Cluster
from servers import absolute, euston_server, scratch_directory

# The source, the adapter, the entry, and the path of a request.
APPLICATIONS = {
    "django": ("process/django", "python", "app.py", "/"),
    "flask": ("flask", "python", "app.py", "/"),
    "express": ("process/express", "typescript", "app.js", "/"),
    "hono": ("hono", "typescript", "app.mjs", PATH),
    "koa": ("koa", "typescript", "app.js", "/"),
}
SETTLE_SECONDS = 10


def build(euston: Path, name: str, directory: Path) -> Path:
    source, adapter, entry, _ = APPLICATIONS[name]
    project = directory / name
    shutil.copytree(PROJECTS / source, project, dirs_exist_ok=True)
    (project / "euston.toml").write_text(f"edition = 2\nname = '{name}'\nbuild = {{adapter = '{adapter}', entry = '{entry}'}}\n")
    run([euston, "deploy", "--dry-run"], project)
    return project


@contextmanager
def state_times(cluster: Cluster) -> Iterator[dict[str, float]]:
    """Yields a dictionary that gets the time at which each Deployment appears, as `NAME`, and at which it is Ready, as `NAME 1`."""
    times: dict[str, float] = {}
    output = r'-ojsonpath={.metadata.name} {.status.readyReplicas}{"\n"}'
    with subprocess.Popen(["kubectl", "--kubeconfig", cluster.kubeconfig, "get", "deployments", "--watch", output], stdout=subprocess.PIPE, text=True) as watch:

        def record() -> None:
            for line in watch.stdout or []:
                times.setdefault(line.strip(), time.monotonic())

        reader = Thread(target=record)
        reader.start()
        try:
            yield times
        finally:
            watch.terminate()
            reader.join()


def serve(cluster: Cluster, project: Path, number: int) -> float:
    """Deploys a variant with its own digest, and so its own snapshot. Returns the seconds that the command took."""
    program = project / ".euston/build/app.wasm"
    original = program.rename(project / ".euston/original.wasm")
    try:
        # A custom section without a name.
        program.write_bytes(original.read_bytes() + bytes([0, 5, 0]) + number.to_bytes(4, "little"))
        began = time.monotonic()
        port = replace(cluster, project=project).deploy("--no-build", f"--name={project.name}-{number}")
        seconds = time.monotonic() - began
    finally:
        original.replace(program)
    for _ in range(5):
        with urlopen(f"http://127.0.0.1:{port}{APPLICATIONS[project.name][3]}", timeout=60) as response:
            response.read()
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("euston", type=absolute)
    parser.add_argument("--applications", type=int, default=100)
    parser.add_argument("--builds", type=absolute, help="a directory that keeps the builds for later runs")
    options = parser.parse_args()
    with scratch_directory() as scratch:
        projects = [build(options.euston, name, options.builds or scratch) for name in APPLICATIONS]
        with euston_server(options.euston, scratch) as cluster, state_times(cluster) as times:
            print(f"memory without applications: {memory_mib(cluster.pid):.0f} MiB")
            for number, project in enumerate(itertools.islice(itertools.cycle(projects), options.applications)):
                name, seconds = f"{project.name}-{number}", serve(cluster, project, number)
                until("the watch shows it Ready", partial(times.__contains__, f"{name} 1"), 0.01)
                print(f"{name}: {times[f'{name} 1'] - times[name]:.2f} s until Ready, {seconds:.2f} s for the command", flush=True)
            time.sleep(SETTLE_SECONDS)
            print(f"memory with {options.applications}: {memory_mib(cluster.pid):.0f} MiB")


if __name__ == "__main__":
    main()
