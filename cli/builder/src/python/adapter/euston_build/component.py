"""Runs componentize-py, and with it the build's steps inside the guest's interpreter."""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path
from typing import Any

from .system import ADAPTER, BuildError, attempt, failure, temporary_directory
from .toolchain import Toolchain

WORLD = "spin:up/http-trigger@4.1.0"


def copy_library(target: Path) -> None:
    """Writes the adapter's packages that run in the guest."""
    for name in ("euston", "euston_guest"):
        shutil.copytree(ADAPTER / name, target / name, ignore=shutil.ignore_patterns("__pycache__"))


def componentize(toolchain: Toolchain, mounts: tuple[Path, Path, Path], task: dict[str, Any], output: Path) -> dict[str, Any]:
    """Passes `task` to euston_guest.snapshot, and returns its report.

    The guest sees `mounts` at /0, /1 and /2, the SDK at /3, and the task at /4. It writes
    `output` only if the report says "done".
    """
    with temporary_directory() as work:
        # componentize-py mounts this directory last. Without one, it would mount the host's packages.
        exchange = Path(work, "lib", "site-packages")
        exchange.mkdir(parents=True)
        (exchange / "task.json").write_text(json.dumps(task))
        command: list[str | Path] = [sys.executable, "-S", "-c", "import componentize_py; componentize_py.script()"]
        command += ["--quiet", "--world", WORLD]
        # Each import slows the start of a sandbox, so only users of Spin's SDK get all of them.
        narrow = [] if task.get("spin_sdk") else ["--intersect-world", "euston:python/service"]
        command += ["--wit-path", ADAPTER / "world.wit"] if narrow else []
        command += ["componentize", *narrow, "--output", output.resolve()]
        for path in (*mounts, toolchain.sdk):
            command += ["--python-path", path.resolve()]
        env = {"PYTHONPATH": str(toolchain.tools), "VIRTUAL_ENV": work}
        result = attempt([*command, "euston_guest.main"], env, Path(work))
        file = exchange / "report.json"
        report: dict[str, Any] = json.loads(file.read_text()) if file.is_file() else {}
    if "error" in report:
        raise BuildError(report["error"])
    if not report or (report.get("done") and result.returncode != 0):
        raise failure("componentize-py failed", result)
    return report
