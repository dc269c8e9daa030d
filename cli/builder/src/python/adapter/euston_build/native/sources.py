"""Fetches and unpacks what recipes compile. Each download has a locked hash."""

from __future__ import annotations

import hashlib
import io
import json
import os
import re
import shutil
import tarfile
import zlib
from pathlib import Path
from typing import Any

import tomli

from .. import mirror
from ..download import download, verified
from ..system import BuildError, attempt, cached, say, temporary_directory
from ..toolchain import COMPONENTIZE_PY, PYTHON
from . import conda, rust

APT_HELPER = Path("/usr/lib/apt/apt-helper")
# Mirrors delete a file when Debian replaces its version. This archive keeps each one, under its SHA-1.
DEBIAN_SNAPSHOTS = "https://snapshot.debian.org/file"


def unpack(archive: bytes, work: Path) -> Path:
    """Returns the archive's top directory."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            files.extraction_filter = getattr(tarfile, "data_filter", None)
            files.extractall(work / "source")
    except (tarfile.TarError, EOFError) as error:
        raise BuildError(f"cannot unpack the source package: {error}") from None
    return next((work / "source").iterdir())


def pyproject(archive: bytes) -> dict[str, Any]:
    """The content of a source package's pyproject.toml, if it has one."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            member = next((one for one in files if one.isfile() and one.name.partition("/")[2] == "pyproject.toml"), None)
            file = files.extractfile(member) if member else None
            return tomli.loads(file.read().decode()) if file else {}
    except (tarfile.TarError, EOFError, OSError, ValueError, zlib.error) as error:
        raise BuildError(f"cannot read the source package: {error}") from None


def crate(name_and_version: str, sha256: str) -> bytes:
    """Cargo downloads it, so that its mirror applies. None of the crate's Rust code runs."""
    name, version = name_and_version.split("@")
    home = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo")
    pattern = f"registry/cache/*/{name}-{version}.crate"
    if not any(home.glob(pattern)):
        with temporary_directory() as work:
            manifest = Path(work, "Cargo.toml")
            package = '[workspace]\n[package]\nname = "source"\nversion = "0.0.0"\n[lib]\npath = "none"\n'
            manifest.write_text(f'{package}[dependencies]\n{name} = "={version}"\n')
            rust.cargo(f"cannot download the crate {name_and_version}", ["fetch", "--manifest-path", manifest], {})
    for path in home.glob(pattern):
        if hashlib.sha256(content := path.read_bytes()).hexdigest() == sha256:
            return content
    raise BuildError(f"{home / pattern} is missing, or does not have the SHA-256 of its recipe")


def debian(file: str, sha1: str, sha256: str) -> bytes:
    """`file` is below pool/main. apt tries its own mirrors first, with its proxy and passwords."""
    mirrors = attempt(["apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)"]).stdout.split() if APT_HELPER.is_file() else []
    for url in dict.fromkeys(mirrors):
        with temporary_directory() as work:
            if attempt([APT_HELPER, "download-file", f"{url}pool/main/{file}", Path(work, "file"), f"SHA256:{sha256}"]).returncode == 0:
                return verified(Path(work, "file").read_bytes(), sha256, file, "its recipe")
    return download(f"{DEBIAN_SNAPSHOTS}/{sha1}", sha256, mirror.find().settings, "its recipe")


def python_headers(library: Path) -> Path:
    """`library` is the guest's standard library, which records how its CPython was configured."""

    def fill(target: Path) -> None:
        say("Downloading CPython's headers (once)")
        with temporary_directory() as work:
            conda.unpack(conda.LOCK["headers"], Path(work))
            shutil.copytree(Path(work, "include", f"python{PYTHON}"), target, dirs_exist_ok=True)
        config = target / "pyconfig.h"
        config.write_text(configure(config.read_text(), json.loads((library / "_sysconfig_vars__wasi_wasm32-wasi.json").read_text())))

    return cached(f"headers-{COMPONENTIZE_PY}", fill)


def configure(header: str, variables: dict[str, object]) -> str:
    """Gives the macros of another platform's pyconfig.h the guest's values. sysconfig has 0 for an undefined one."""
    names = dict.fromkeys(re.findall(r"#\s*(?:define|undef) (\w+)", header))
    return "".join(["#pragma once\n#define _GNU_SOURCE 1\n", *(f"#define {name} {variables[name]}\n" for name in names if variables.get(name))])
