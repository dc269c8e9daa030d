"""Compiles a crate that uses PyO3 for WASI."""

from __future__ import annotations

import platform
import shutil
from pathlib import Path

from ..system import attempt, cache, cached, run, say, temporary_directory
from ..toolchain import PYTHON
from . import conda, tools
from .tools import TARGET

PYO3_CONFIG = """\
implementation=CPython
version={version}
shared=true
abi3={abi3}
pointer_width=32
suppress_build_script_link_lines=true
"""
# Before 0.27, PyO3 uses `std::os::wasi`, which is unstable for this target.
RUSTC_WRAPPER = """\
#!/bin/sh
if [ "$CARGO_CRATE_NAME $CARGO_PKG_VERSION_MAJOR" = "pyo3 0" ] && [ "$CARGO_PKG_VERSION_MINOR" -lt 27 ]; then
    exec env RUSTC_BOOTSTRAP=1 "$@" '-Zcrate-attr=feature(wasip2)'
fi
exec "$@"
"""
# Build scripts and macros run on the host, which may have no C compiler to link them.
HOST_LINKER = """\
#!/bin/sh
exec "$ZIG" cc -target "$ZIG_TARGET" "$@"
"""
EMPTY_CRATE = '[workspace]\n[package]\nname = "empty"\nversion = "0.0.0"\nedition = "2021"\n[lib]\npath = "lib.rs"\n'
# A package's own profile takes several times as long. A recipe can override these.
PROFILE = {
    "CARGO_PROFILE_RELEASE_OPT_LEVEL": "1",
    "CARGO_PROFILE_RELEASE_LTO": "off",
    "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16",
}


def linker() -> list[str | Path]:
    """The command, or an empty list if Rust or its target is missing."""
    if conda.locked("rust"):
        return [next(conda.prefix("rust").glob("lib/rustlib/*/bin/rust-lld")), "-flavor", "wasm"]
    if not (shutil.which("cargo") and shutil.which("rustc")):
        return []
    libraries = Path(attempt(["rustc", "--print", "sysroot"]).stdout.strip(), "lib", "rustlib")
    program = next(libraries.glob("*/bin/rust-lld"), None)
    return [program, "-flavor", "wasm"] if program and (libraries / TARGET).is_dir() else []


def cargo(what: str, arguments: list[str | Path], env: dict[str, str]) -> None:
    """Runs in the project, whose settings may name a mirror."""
    compiler = {"RUSTC": conda.program("rust", "rustc")} if conda.locked("rust") else {}
    run(what, [conda.program("rust", "cargo"), *arguments], compiler | env)


def script(path: Path, text: str) -> str:
    path.write_text(text)
    path.chmod(0o755)
    return str(path)


def environment(output: Path) -> dict[str, str]:
    """For a compilation in `output`."""
    env = {
        "RUSTC_WRAPPER": script(output / "rustc-wrapper", RUSTC_WRAPPER),
        "CARGO_TARGET_DIR": str(output),
        "CARGO_BUILD_BUILD_DIR": str(output),
        "CARGO_ENCODED_RUSTFLAGS": "",
        # A linter that is meant for the caller's own code would judge this package.
        "RUSTC_WORKSPACE_WRAPPER": "",
    }
    if conda.locked("rust"):
        env[f"CARGO_TARGET_{platform.machine().upper()}_UNKNOWN_LINUX_GNU_LINKER"] = script(output / "host-cc", HOST_LINKER)
        env |= {"ZIG": str(tools.directory() / "ziglang" / "zig"), "ZIG_TARGET": f"{platform.machine()}-linux-gnu.2.17"}
        env |= dict.fromkeys(["ZIG_GLOBAL_CACHE_DIR", "ZIG_LOCAL_CACHE_DIR"], str(cache() / "zig"))
    return env


def sysroot() -> Path:
    """The locked Rust's standard library for WASI. The Cargo.lock in `rust-src` has the hashes of its dependencies."""

    def fill(target: Path) -> None:
        say("Compiling Rust's standard library for WebAssembly (once)")
        with temporary_directory() as directory:
            work, libraries = Path(directory), target / "lib" / "rustlib" / TARGET / "lib"
            (work / "Cargo.toml").write_text(EMPTY_CRATE)
            (work / "lib.rs").touch()
            env = environment(work) | PROFILE | {"CARGO_PROFILE_RELEASE_OPT_LEVEL": "3", "RUSTC_BOOTSTRAP": "1"}
            options = ["--release", "--target", TARGET, "-Zbuild-std=std,panic_abort", "-Zbuild-std-features="]
            cargo("cannot compile Rust's standard library", ["build", "--manifest-path", work / "Cargo.toml", *options], env)
            libraries.mkdir(parents=True)
            for path in work.glob(f"{TARGET}/release/deps/*.rlib"):
                path.rename(libraries / path.name)

    return cached(f"libraries/{conda.prefix('rust').name}", fill)


def compile_crate(source: Path, manifest: Path, abi3: str, env: dict[str, str], output: Path) -> list[Path]:
    """Returns the static library, which is in `output`."""
    # Without a workspace, Cargo would look for one above the cache.
    if not any(path.is_file() and "[workspace" in path.read_text(encoding="utf-8") for path in (manifest, source / "Cargo.toml")):
        with manifest.open("a") as file:
            file.write("\n[workspace]\n")
    output.mkdir(exist_ok=True)
    (output / "pyo3.cfg").write_text(PYO3_CONFIG.format(version=abi3 or PYTHON, abi3=str(bool(abi3)).lower()))
    own = environment(output) | {"PYO3_CONFIG_FILE": str(output / "pyo3.cfg"), "PYO3_BUILD_EXTENSION_MODULE": "1"}
    advice = "`rustup update` may help"
    if conda.locked("rust"):
        own["CARGO_ENCODED_RUSTFLAGS"] = f"--sysroot={sysroot()}"
        advice = "if the package needs a newer Rust, install it and set EUSTON_HOST_TOOLS=1"
    # The package's Cargo.lock has the hash of each crate.
    options = ["--locked", "--release", "--lib", "--target", TARGET, "--crate-type", "staticlib"]
    cargo(f"Cargo failed ({advice})", ["rustc", "--manifest-path", manifest, *options], PROFILE | own | env)
    return list(output.glob(f"{TARGET}/release/*.a"))
