"""The pinned tools, which all projects share."""

from __future__ import annotations

import hashlib
import importlib.util
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from .system import attempt, cache, cached, run, say, temporary_directory

COMPONENTIZE_PY = "0.25.1"
SPIN_SDK = "5.0.0"
# The version of CPython inside componentize-py.
PYTHON = "3.14"
TOOLS = [f"componentize-py=={COMPONENTIZE_PY}", "uv==0.13.15", "packaging==25.0", "tomli==2.5.0", "certifi"]

# uv reads none of pip's settings, which many machines have for a mirror.
PIP_SETTINGS = {
    "PIP_INDEX_URL": "UV_DEFAULT_INDEX",
    "PIP_EXTRA_INDEX_URL": "UV_INDEX",
    "PIP_CERT": "SSL_CERT_FILE",
}


class Toolchain:
    """Installs the tools on first use, and makes their libraries importable."""

    def __init__(self) -> None:
        pins = " ".join([*TOOLS, SPIN_SDK, sys.platform, os.uname().machine])
        self.id = hashlib.sha256(pins.encode()).hexdigest()[:12]
        root = cached(f"toolchain-{self.id}", install)
        self.tools = root / "tools"
        self.sdk = root / "sdk"
        sys.path.insert(1, str(self.tools))

    def uv(self, arguments: Sequence[str | Path], cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
        env = {own: os.environ[pips] for pips, own in PIP_SETTINGS.items() if os.environ.get(pips)}
        env["UV_CACHE_DIR"] = str(cache() / "uv")
        env = {name: value for name, value in env.items() if name not in os.environ}
        options = ["--quiet", "--no-python-downloads", "--python", sys.executable]
        return attempt([self.tools / "bin" / "uv", "pip", *arguments, *options], env, cwd)


def install(target: Path) -> None:
    say("Installing the Python toolchain (once)")
    with temporary_directory() as work:
        python = sys.executable
        if importlib.util.find_spec("pip") is None:
            run("the build needs Python's pip or venv; install one of them", [python, "-m", "venv", work])
            python = f"{work}/bin/python"
        pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile", "--no-deps"]
        env = {"PIP_REQUIRE_VIRTUALENV": "0", "PIP_USER": "0"}
        for directory, packages in (("tools", TOOLS), ("sdk", [f"spin-sdk=={SPIN_SDK}"])):
            run("cannot install the Python toolchain", [*pip, "--target", target / directory, *packages], env)
