"""The locked tools, which all projects share."""

from __future__ import annotations

import hashlib
import importlib.util
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from . import mirror
from .system import ADAPTER, attempt, cache, cached, failure, run, say, temporary_directory, warn

# Each directory of the toolchain, and its lock file.
LOCKS = {name: ADAPTER / "locks" / f"{name}.txt" for name in ("tools", "sdk", "zones", "server")}
LOCKED = "".join(lock.read_text() for lock in LOCKS.values())
VERSIONS: dict[str, str] = dict(re.findall(r"^(\S+)==(\S+)", LOCKED, re.MULTILINE))
COMPONENTIZE_PY = VERSIONS["componentize-py"]
SPIN_SDK = VERSIONS["spin-sdk"]
# The version of CPython inside componentize-py.
PYTHON = "3.14"


class Toolchain:
    """Installs the tools on first use, and makes their libraries importable."""

    def __init__(self) -> None:
        pins = " ".join([LOCKED, sys.platform, os.uname().machine])
        self.id = hashlib.sha256(pins.encode()).hexdigest()[:12]
        root = cached(f"toolchain-{self.id}", install)
        self.tools = root / "tools"
        self.sdk = root / "sdk"
        self.zones = root / "zones"
        # For the WebSockets of a process. The project's own versions take precedence.
        self.server = root / "server"
        sys.path.insert(1, str(self.tools))
        self.mirror = mirror.find()

    def uv(self, arguments: Sequence[str | Path], cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
        """Runs `uv pip`. If that fails, uses what uv has cached of the index, however old it is."""
        result = self.uv_once(["pip", *arguments], cwd)
        if result.returncode != 0 and (offline := self.uv_once(["pip", *arguments, "--offline"], cwd)).returncode == 0:
            warn(str(failure("using the cached copy of the package index, because uv reported", result)))
            return offline
        return result

    def uv_once(self, arguments: Sequence[str | Path], cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
        env = {"UV_CACHE_DIR": os.environ.get("UV_CACHE_DIR") or str(cache() / "uv"), **self.mirror.uv_env}
        return attempt([self.tools / "bin" / "uv", *arguments, "--quiet", "--no-python-downloads", "--python", sys.executable], env, cwd)


def install(target: Path) -> None:
    say("Installing the Python toolchain (once)")
    install_locked({target / directory: lock for directory, lock in LOCKS.items()})


def install_locked(locks: dict[Path, Path]) -> None:
    """Installs the packages of each lock file into its directory."""
    with temporary_directory() as work:
        python = sys.executable
        if importlib.util.find_spec("pip") is None:
            run("the build needs Python's pip or venv; install one of them", [python, "-m", "venv", work])
            python = f"{work}/bin/python"
        pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile", "--no-input"]
        # Building a source package would install tools that are not locked.
        pip += ["--require-hashes", "--only-binary", ":all:"]
        # pip would keep a download with the wrong hash, and fail again after the mirror is repaired.
        pip += ["--no-cache-dir"]
        env = {"PIP_REQUIRE_VIRTUALENV": "0", "PIP_USER": "0", **mirror.find().pip_env}
        index = mirror.without_credentials(env.get("PIP_INDEX_URL", "PyPI"))
        what = f"cannot install the Python toolchain from {index}; check the index's address, password and packages"
        for directory, lock in locks.items():
            run(what, [*pip, "--target", directory, "--requirement", lock], env)
