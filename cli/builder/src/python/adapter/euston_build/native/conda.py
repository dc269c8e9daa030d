"""Installs the locked packages of conda-forge. None of their scripts runs."""

from __future__ import annotations

import hashlib
import json
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import tomli

from .. import mirror
from ..download import DOWNLOAD_SECONDS_MAX, download, verified
from ..system import ADAPTER, BuildError, attempt, cached, failure, say, temporary_directory
from . import tools

CHANNEL = "conda-forge"
LOCK = tomli.loads((ADAPTER / "locks" / "conda.toml").read_text(encoding="utf-8"))


def client(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return attempt([sys.executable, Path(__file__).with_name("conda_client.py"), *arguments], {"PYTHONPATH": str(tools.directory())})


def fetch(package: str, sha256: str, archive: Path) -> None:
    """py-rattler reads neither a file: URL nor pip's certificates, passwords and trusted hosts, and omits why a connection failed.

    A mirror, and the second attempt after a failure, therefore use the downloader of source packages.
    """
    if channel := os.environ.get("EUSTON_CONDA_CHANNEL"):
        url = f"{channel.rstrip('/')}/{package}"
    else:
        result = client("download", CHANNEL, package, archive, str(DOWNLOAD_SECONDS_MAX))
        if not (url := result.stdout.strip()):
            raise failure("cannot start py-rattler", result)
        if result.returncode == 0:
            verified(archive.read_bytes(), sha256, url, "its lock")
            return
    archive.write_bytes(download(url, sha256, mirror.find().settings, "its lock"))


def unpack(packages: dict[str, str], target: Path) -> None:
    for package, sha256 in packages.items():
        with temporary_directory() as work:
            archive = Path(work, Path(package).name)
            try:
                fetch(package, sha256, archive)
            except (BuildError, ValueError) as error:
                raise BuildError(f"{error}\n  EUSTON_CONDA_CHANNEL can name a mirror of conda-forge.") from None
            if (result := client("extract", archive, Path(work, "files"))).returncode != 0:
                raise failure(f"cannot unpack {package}", result)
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
