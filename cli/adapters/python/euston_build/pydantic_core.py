"""Compiles pydantic-core for WASI, for which PyPI has no wheel."""

from __future__ import annotations

import hashlib
import os
import shutil
import ssl
import tarfile
import urllib.request
from pathlib import Path

import certifi

from .requirements import Package
from .system import BuildError, cached, run, say, temporary_directory
from .toolchain import PYTHON

TARGET = "wasm32-wasip2"
FILE = f"_pydantic_core.cpython-{PYTHON.replace('.', '')}-wasm32-wasi.so"
DOWNLOAD_SECONDS_MAX = 120
PYO3_CONFIG = f"""\
implementation=CPython
version={PYTHON}
shared=true
abi3=false
pointer_width=32
suppress_build_script_link_lines=true
"""
# The package's own profile takes several times as long.
PROFILE = {
    "CARGO_PROFILE_RELEASE_OPT_LEVEL": "1",
    "CARGO_PROFILE_RELEASE_LTO": "off",
    "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16",
}
# A shared library that imports CPython and libc, which componentize-py links to it.
LINK = "-flavor wasm --shared --experimental-pic --unresolved-symbols=import-dynamic --strip-debug -Bsymbolic".split()
LINK += ["--no-export-dynamic", "--export=PyInit__pydantic_core"]


def add_extension(package: Package, root: Path) -> None:
    entry = cached(f"pydantic-core-{package.version}-{PYTHON}", lambda target: build(package, target / FILE))
    shutil.copy(entry / FILE, root / "pydantic_core" / FILE)


def build(package: Package, output: Path) -> None:
    linker = find_linker()
    say(f"Compiling pydantic-core {package.version} for WebAssembly (once; it takes a few minutes)")
    with temporary_directory() as name:
        work = Path(name)
        source = download(package, work)
        # Without this, Cargo would look for a workspace above the cache.
        with (source / "Cargo.toml").open("r+") as manifest:
            if "[workspace" not in manifest.read():
                manifest.write("\n[workspace]\n")
        (work / "pyo3.cfg").write_text(PYO3_CONFIG)
        env = {
            **PROFILE,
            "PYO3_CONFIG_FILE": str(work / "pyo3.cfg"),
            "PYO3_BUILD_EXTENSION_MODULE": "1",
            "CARGO_TARGET_DIR": str(work / "target"),
            "CARGO_ENCODED_RUSTFLAGS": "",
            # A linter that is meant for the caller's own code would judge this package.
            "RUSTC_WORKSPACE_WRAPPER": "",
        }
        cargo = ["cargo", "rustc", "--release", "--lib", "--target", TARGET, "--crate-type", "staticlib"]
        run("cannot compile pydantic-core (`rustup update` may help)", cargo, env, source)
        library = work / "target" / TARGET / "release" / "lib_pydantic_core.a"
        run("cannot link pydantic-core", [linker, *LINK, library, "-o", output])


def find_linker() -> Path:
    advice = f"pydantic's core is compiled once with Rust. Install it from https://rustup.rs, and run: rustup target add {TARGET}"
    if not (shutil.which("cargo") and shutil.which("rustc")):
        raise BuildError(advice)
    libraries = Path(run(advice, ["rustc", "--print", "sysroot"]).strip(), "lib", "rustlib")
    linker = next(libraries.glob("*/bin/rust-lld"), None)
    if linker is None or not (libraries / TARGET).is_dir():
        raise BuildError(advice)
    return linker


def download(package: Package, work: Path) -> Path:
    """Unpacks the source package, and returns its directory."""
    sdist = package.entry.get("sdist", {})
    if "url" not in sdist:
        raise BuildError(f"the package index has no source package of pydantic-core {package.version}")
    context = ssl.create_default_context()
    context.load_verify_locations(os.environ.get("PIP_CERT") or certifi.where())
    archive = work / "source.tar.gz"
    try:
        with urllib.request.urlopen(sdist["url"], timeout=DOWNLOAD_SECONDS_MAX, context=context) as response:
            archive.write_bytes(response.read())
    except OSError as error:
        raise BuildError(f"cannot download {sdist['url']}: {error}") from None
    expected = sdist.get("hashes", {}).get("sha256")
    if expected and hashlib.sha256(archive.read_bytes()).hexdigest() != expected:
        raise BuildError(f"{sdist['url']} does not have the SHA-256 that the package index lists")
    with tarfile.open(archive) as files:
        files.extraction_filter = getattr(tarfile, "data_filter", None)
        files.extractall(work / "source")
    return next((work / "source").iterdir())
