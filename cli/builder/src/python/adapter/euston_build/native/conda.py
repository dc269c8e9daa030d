"""Installs the locked packages of conda-forge. None of their scripts runs."""

from __future__ import annotations

import hashlib
import json
import os
import platform
import shutil
import sys
from pathlib import Path

import tomli

from .. import mirror
from ..download import download
from ..system import ADAPTER, BuildError, cached, run, say, temporary_directory
from . import tools

CHANNEL = "https://conda.anaconda.org/conda-forge"
LOCK = tomli.loads((ADAPTER / "locks" / "conda.toml").read_text(encoding="utf-8"))
EXTRACT = "import sys; from rattler.package_streaming import extract; extract(*sys.argv[1:])"


def unpack(packages: dict[str, str], target: Path) -> None:
    channel = os.environ.get("EUSTON_CONDA_CHANNEL") or CHANNEL
    for package, sha256 in packages.items():
        with temporary_directory() as work:
            archive = Path(work, Path(package).name)
            try:
                archive.write_bytes(download(f"{channel.rstrip('/')}/{package}", sha256, mirror.find().settings, "its lock"))
            except (BuildError, ValueError) as error:
                raise BuildError(f"{error}\n  EUSTON_CONDA_CHANNEL can name a mirror of conda-forge.") from None
            run(f"cannot unpack {package}", [sys.executable, "-c", EXTRACT, archive, "files"], {"PYTHONPATH": str(tools.directory())}, Path(work))
            shutil.copytree(Path(work, "files"), target, symlinks=True, copy_function=os.replace, dirs_exist_ok=True)


def host() -> str:
    return f"{sys.platform}-{platform.machine()}-{platform.libc_ver()[0]}"


def locked(tool: str) -> dict[str, str]:
    """The tool's packages. Empty if it comes from PATH."""
    own = os.environ.get("EUSTON_HOST_TOOLS", "")
    if own not in ("", "0", "1"):
        raise BuildError(f"EUSTON_HOST_TOOLS must be 0 or 1, not {own!r}")
    return {} if own == "1" else LOCK.get(host(), {}).get(tool, {})


def prefix(tool: str) -> Path:
    """The directory with the bin/ and lib/ of a locked tool."""
    packages = locked(tool)

    def fill(target: Path) -> None:
        say(f"Installing {tool} from conda-forge (once)")
        try:
            unpack(packages, target)
        except BuildError as error:
            raise BuildError(f"{error}\n  With EUSTON_HOST_TOOLS=1, the build uses this machine's {tool}.") from None

    return cached(f"{tool}-{hashlib.sha256(json.dumps(packages).encode()).hexdigest()[:12]}", fill)


def program(tool: str, name: str = "") -> str:
    """The command for the tool, or for its program `name`."""
    return str(prefix(tool) / "bin" / (name or tool)) if locked(tool) else name or tool
