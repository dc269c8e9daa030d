"""Compiles pydantic-core for WASI, for which PyPI has no wheel."""

from __future__ import annotations

import io
import shutil
import tarfile
from collections.abc import Callable
from pathlib import Path

from .requirements import Package
from .system import BuildError, cached, run, say, temporary_directory
from .toolchain import PYTHON

TARGET = "wasm32-wasip2"
FILE = f"_pydantic_core.cpython-{PYTHON.replace('.', '')}-wasm32-wasi.so"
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


def add_extension(package: Package, root: Path, download: Callable[[Package], bytes]) -> None:
    """Calls `download` for the source package, unless the cache has the extension."""
    entry = cached(f"pydantic-core-{package.version}-{PYTHON}", lambda target: build(package, download(package), target / FILE))
    shutil.copy(entry / FILE, root / "pydantic_core" / FILE)


def build(package: Package, archive: bytes, output: Path) -> None:
    linker = find_linker()
    say(f"Compiling pydantic-core {package.version} for WebAssembly (once; it takes a few minutes)")
    with temporary_directory() as name:
        work = Path(name)
        source = unpack(archive, work)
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
        # The package's Cargo.lock has the hash of each crate. Cargo runs in the project, whose settings may name a mirror.
        cargo = ["cargo", "rustc", "--locked", "--manifest-path", str(source / "Cargo.toml")]
        cargo += ["--release", "--lib", "--target", TARGET, "--crate-type", "staticlib"]
        run("cannot compile pydantic-core (`rustup update` may help)", cargo, env)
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


def unpack(archive: bytes, work: Path) -> Path:
    """Unpacks the source package, and returns its directory."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extraction_filter = getattr(tarfile, "data_filter", None)
        files.extractall(work / "source")
    return next((work / "source").iterdir())
