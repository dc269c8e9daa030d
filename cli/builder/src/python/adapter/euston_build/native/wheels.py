"""Reads and writes WASI wheels, and finds those that the user supplies."""

from __future__ import annotations

import base64
import hashlib
import io
import os
import re
import shutil
import zipfile
import zlib
from pathlib import Path

from packaging.utils import InvalidWheelFilename, parse_wheel_filename
from packaging.version import Version

from .. import wasm
from ..system import BuildError
from ..toolchain import PYTHON

INTERPRETER = f"cp{PYTHON.replace('.', '')}"
TAG = f"{INTERPRETER}-{INTERPRETER}-wasi_0_0_0_wasm32"
# componentize-py links only the files whose names end like this.
SUFFIX = f".cpython-{PYTHON.replace('.', '')}-wasm32-wasi.so"
# Change this when `install` gives another result.
REVISION = "1"
SHARED_LIBRARY = re.compile(rb"\0asm\x01\0\0\0\0.{1,5}\x08dylink\.0", re.DOTALL)


def directories() -> list[Path]:
    named = [Path(name) for name in os.environ.get("EUSTON_WHEELS", "").split(os.pathsep) if name]
    if missing := [str(path) for path in named if not path.is_dir()]:
        raise BuildError(f"EUSTON_WHEELS names what is no directory: {', '.join(missing)}")
    return [path for path in (Path("wheels"), *named) if path.is_dir()]


def find_links() -> list[str]:
    """The options with which uv knows a package that no index has."""
    return [f"--find-links={path}" for path in directories()]


def supplied() -> list[Path]:
    return [path for directory in directories() for path in sorted(directory.glob("*.whl"))]


def fits(file: str, name: str, version: str) -> bool:
    """Whether a file name is that of the package's wheel for the guest."""
    try:
        own_name, own_version, _, tags = parse_wheel_filename(file)
    except InvalidWheelFilename:
        return False
    stable = {f"cp3{minor}" for minor in range(Version(PYTHON).minor + 1)}
    for_wasi = (tag for tag in tags if re.fullmatch(r"wasi\w*_wasm32", tag.platform))
    runs = any(tag.abi == INTERPRETER or (tag.abi == "abi3" and tag.interpreter in stable) for tag in for_wasi)
    return runs and own_name == name and bool(version) and own_version == Version(version)


def install(file: str, content: bytes, target: Path) -> None:
    """uv refuses a wheel of a platform that it does not know."""
    try:
        with zipfile.ZipFile(io.BytesIO(content)) as wheel:
            wheel.extractall(target)
    except (zipfile.BadZipFile, zlib.error, EOFError, ValueError, RuntimeError, OSError) as error:
        raise BuildError(f"cannot unpack {file}: {error}") from None
    for data in list(target.glob("*.data")):
        for directory in data.glob("p*lib"):
            shutil.copytree(directory, target, dirs_exist_ok=True)
        shutil.rmtree(data)
    for path in list(target.rglob("*.so")):
        if not SHARED_LIBRARY.match(module := path.read_bytes()):
            raise BuildError(f"{path.relative_to(target)} in {file} is not a shared library for WebAssembly")
        path.write_bytes(wasm.separate_worlds(module))
        path.rename(path.with_name(path.name.partition(".")[0] + SUFFIX))


def metadata_directory(name: str, version: str) -> str:
    return f"{name.replace('-', '_')}-{version}.dist-info"


def write(name: str, version: str, root: Path, metadata: dict[str, Path], directory: Path) -> None:
    """Packs `root`. `metadata` has the files of .dist-info."""
    stem = metadata_directory(name, version).removesuffix(".dist-info")
    files = {path.relative_to(root).as_posix(): path.read_bytes() for path in sorted(root.rglob("*")) if path.is_file()}
    files |= {f"{stem}.dist-info/{file}": path.read_bytes() for file, path in metadata.items()}
    files[f"{stem}.dist-info/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: euston\nRoot-Is-Purelib: false\nTag: {TAG}\n".encode()
    rows = [f"{file},sha256={base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip('=')},{len(data)}\n" for file, data in files.items()]
    files[f"{stem}.dist-info/RECORD"] = "".join([*rows, f"{stem}.dist-info/RECORD,,\n"]).encode()
    with zipfile.ZipFile(directory / f"{stem}-{TAG}.whl", "w") as wheel:
        for file, data in files.items():
            wheel.writestr(zipfile.ZipInfo(file), data, zipfile.ZIP_DEFLATED)
