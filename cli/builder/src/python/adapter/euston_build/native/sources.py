"""Fetches and unpacks what recipes compile. Each download has a locked hash."""

from __future__ import annotations

import hashlib
import io
import json
import os
import re
import shutil
import sys
import tarfile
from pathlib import Path

from ..system import BuildError, cached, run, say, temporary_directory
from ..toolchain import COMPONENTIZE_PY, PYTHON
from . import tools

# componentize-py has no headers. Except for pyconfig.h, they are the same on each platform.
HEADERS_CHANNEL = "https://conda.anaconda.org/conda-forge"
HEADERS_PACKAGE = "linux-64/python-3.14.0-h32b2ec7_103_cp314.conda"
HEADERS_SHA256 = "0b2b29d9de342b1a5fb4ef38dcce6e8d5edcd51f6f3dd29e62bca1f58a217d5d"
FETCH_CONDA = """
import asyncio, os, sys
from rattler.networking import Client
from rattler.package_streaming import download_and_extract
async def fetch(): print((await download_and_extract(Client(), sys.argv[1], sys.argv[2]))[0].hex(), flush=True)
asyncio.run(fetch())
os._exit(0)
"""


def unpack(archive: bytes, work: Path) -> Path:
    """Returns the archive's top directory."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            files.extraction_filter = getattr(tarfile, "data_filter", None)
            files.extractall(work / "source")
    except (tarfile.TarError, EOFError) as error:
        raise BuildError(f"cannot unpack the source package: {error}") from None
    return next((work / "source").iterdir())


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
            run(f"cannot download the crate {name_and_version}", ["cargo", "fetch", "--manifest-path", manifest])
    for path in home.glob(pattern):
        if hashlib.sha256(content := path.read_bytes()).hexdigest() == sha256:
            return content
    raise BuildError(f"{home / pattern} is missing, or does not have the SHA-256 of its recipe")


def python_headers(library: Path) -> Path:
    """`library` is the guest's standard library, which records how its CPython was configured."""

    def fill(target: Path) -> None:
        say("Downloading CPython's headers (once)")
        url = f"{os.environ.get('EUSTON_CONDA_CHANNEL', HEADERS_CHANNEL).rstrip('/')}/{HEADERS_PACKAGE}"
        what = "cannot download CPython's headers; EUSTON_CONDA_CHANNEL can name a mirror of conda-forge"
        with temporary_directory() as work:
            if run(what, [sys.executable, "-c", FETCH_CONDA, url, work], {"PYTHONPATH": str(tools.directory())}).strip() != HEADERS_SHA256:
                raise BuildError(f"{HEADERS_PACKAGE} does not have the expected SHA-256")
            shutil.copytree(Path(work, "include", f"python{PYTHON}"), target, dirs_exist_ok=True)
        config = target / "pyconfig.h"
        config.write_text(configure(config.read_text(), json.loads((library / "_sysconfig_vars__wasi_wasm32-wasi.json").read_text())))

    return cached(f"headers-{COMPONENTIZE_PY}", fill)


def configure(header: str, variables: dict[str, object]) -> str:
    """Gives the macros of another platform's pyconfig.h the guest's values. sysconfig has 0 for an undefined one."""
    names = dict.fromkeys(re.findall(r"#\s*(?:define|undef) (\w+)", header))
    return "".join(["#pragma once\n#define _GNU_SOURCE 1\n", *(f"#define {name} {variables[name]}\n" for name in names if variables.get(name))])
