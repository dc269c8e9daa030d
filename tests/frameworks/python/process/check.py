"""Checks Python's process mode on the `euston dev` of KUBECONFIG, which must have OTEL_EXPORTER_OTLP_ENDPOINT set.

Needs kubectl, openssl, setpriv, and a Python with the packages of project/requirements.txt.
"""

import argparse
import shutil
import signal
import tempfile
from pathlib import Path

from commands import administration, life, programs, system
from concurrency import interleaving, workers
from harness import SYSTEM, Project
from libraries import libraries, task_queues
from responses import asgi, own_server, wsgi
from sqlite_volume import sqlite_volume

CHECKS = {check.__name__: check for check in (wsgi, asgi, own_server, interleaving, workers, programs, administration, life, libraries, task_queues, sqlite_volume, system)}

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("euston", type=Path, help="the binary")
parser.add_argument("checks", nargs="+", choices=CHECKS)
options = parser.parse_args()
signal.signal(signal.SIGTERM, signal.default_int_handler)
with tempfile.TemporaryDirectory() as scratch:
    project = Project(options.euston.resolve(), shutil.copytree(Path(__file__).parent / "project", Path(scratch, "project")))
    shutil.copy(SYSTEM / "interpreter.py", project.path)
    for name in options.checks:
        CHECKS[name](project)
        print(f"{name} passed", flush=True)
