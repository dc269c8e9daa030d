"""Runs componentize-py, and with it the build's steps inside the guest's interpreter."""

from __future__ import annotations

import functools
import json
import shutil
import sys
from pathlib import Path
from typing import Any

from . import overlay, wasm
from .native.wheels import SUFFIX
from .system import ADAPTER, BuildError, attempt, cache, failure, publish, temporary_directory
from .toolchain import COMPONENTIZE_PY, Toolchain

WORLD = "spin:up/http-trigger@4.1.0"
# The adapter's compiled modules, with the interfaces that they import.
EXTENSIONS = {
    "_extension": [b"wasi:filesystem/types@0.2.0"],
    "_node": b"euston:files/unix@0.1.0 euston:process/readiness@0.1.0 euston:process/stacks@0.1.0 wasi:io/poll@0.2.6 wasi:clocks/monotonic-clock@0.2.6".split(),
}


def copy_library(target: Path, is_process: bool = False) -> None:
    """Writes the adapter's packages that run in the guest."""
    for name in ("euston", "euston_guest"):
        shutil.copytree(ADAPTER / name, target / name, ignore=shutil.ignore_patterns("__pycache__"))
    if is_process:
        shutil.copy(ADAPTER / "euston_guest" / "process" / "greenlet.py", target)
    for name, interfaces in EXTENSIONS.items():
        path = target / "euston_guest" / f"{name}{SUFFIX}"
        module = path.read_bytes()
        path.unlink()
        # componentize-py links each extension that it finds, and a handler must not have the imports of a process.
        if is_process or name != "_node":
            path.write_bytes(functools.reduce(wasm.declare_imports, interfaces, module))


def handler_world(task: dict[str, Any]) -> list[str | Path]:
    # Each import slows the start of a sandbox, so only users of Spin's SDK get all of them.
    if task.get("spin_sdk"):
        return ["--world", WORLD, "componentize"]
    return ["--world", WORLD, "--wit-path", ADAPTER / "world.wit", "componentize", "--intersect-world", "euston:python/service"]


def process_world(toolchain: Toolchain, work: Path) -> list[str | Path]:
    shutil.copytree(toolchain.sdk / "spin_sdk" / "wit" / "deps", work / "wit" / "deps")
    shutil.copy(ADAPTER / "process.wit", work / "wit")
    return ["--world", "euston:process/python@0.1.0", "--wit-path", work / "wit", "--world-module", "euston_wit", "--full-names", "componentize"]


def componentize(toolchain: Toolchain, mounts: tuple[Path, Path, Path], task: dict[str, Any], output: Path) -> dict[str, Any]:
    """Passes `task` to euston_guest.handler.snapshot or euston_guest.process.preload, and returns its report.

    The guest sees `mounts` at /0, /1 and /2, the SDK at /3, and the task at /4. It writes
    `output` only if the report says "done".
    """
    with temporary_directory() as work:
        # componentize-py mounts this directory last. Without one, it would mount the host's packages.
        exchange = Path(work, "lib", "site-packages")
        exchange.mkdir(parents=True)
        (exchange / "task.json").write_text(json.dumps(task))
        command: list[str | Path] = [sys.executable, "-S", "-c", "import componentize_py; componentize_py.script()"]
        is_process = "libraries" in task
        command += ["--quiet", *(process_world(toolchain, Path(work)) if is_process else handler_world(task)), "--output", output.resolve()]
        # A process does not use the SDK. An empty directory keeps the numbers of the mounts.
        for path in (*mounts, mounts[0] if is_process else toolchain.sdk):
            command += ["--python-path", path.resolve()]
        # A backtrace would push the cause out of the report.
        env = {"PYTHONPATH": str(toolchain.tools), "VIRTUAL_ENV": work, "RUST_BACKTRACE": "0"}
        result = attempt([*command, "euston_guest.process.main" if is_process else "euston_guest.handler.main"], env, Path(work))
        file = exchange / "report.json"
        report: dict[str, Any] = json.loads(file.read_text()) if file.is_file() else {}
    if "error" in report:
        raise BuildError(report["error"])
    if not report or (report.get("done") and result.returncode != 0):
        raise failure("componentize-py failed", result)
    if report.get("done"):
        output.write_bytes(overlay.apply(output.read_bytes(), report["overrides"]))
    return report


def library_entry() -> Path:
    return cache() / f"library-{COMPONENTIZE_PY}"


def precompile(toolchain: Toolchain, packages: Path) -> None:
    """Adds bytecode to each directory in `packages`, and the standard library to the cache."""
    library = library_entry()
    with temporary_directory() as work:
        empty, adapter = Path(work, "empty"), Path(work, "adapter")
        empty.mkdir()
        copy_library(adapter)
        # componentize-py would compile each extension that it finds.
        hidden = {path: path.rename(path.with_suffix(".hidden")) for path in list(packages.rglob(f"*{SUFFIX}"))}
        task = {"precompile": True, "library": None if library.is_dir() else library.name}
        componentize(toolchain, (empty, packages, adapter), task, Path(work, "unused.wasm"))
    for path, moved in hidden.items():
        moved.rename(path)
    if task["library"]:
        publish(packages / library.name, library)


def standard_library(toolchain: Toolchain) -> Path:
    if not library_entry().is_dir():
        with temporary_directory() as empty:
            precompile(toolchain, Path(empty))
    return library_entry()
