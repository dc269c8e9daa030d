"""Compiles a crate that uses PyO3 for WASI."""

from __future__ import annotations

import platform
import re
import shutil
from pathlib import Path

from ..system import attempt, cached, run, say, temporary_directory
from ..toolchain import PYTHON
from . import conda, tools
from .recipes import Unit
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
LOCKED_LIBC = re.compile(r'name = "libc"\nversion = "0\.2\.(\d+)"\n(source = .*\n)checksum = "\w+"')
LIBC_PATCH, LIBC_SHA256 = 189, "3eaf3ede3fee6db1a4c2ee091bf8a8b4dccdc6d17f656fb07896ee72867612f2"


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
        env |= tools.zig_caches()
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


def raise_libc(lock: str) -> str:
    """From 0.30, PyO3 needs a newer libc crate for WASI than it requires. That crate has no dependencies."""
    libc, pyo3 = LOCKED_LIBC.search(lock), re.findall(r'name = "pyo3-ffi"\nversion = "0\.(\d+)', lock)
    if not libc or int(libc[1]) >= LIBC_PATCH or all(int(minor) < 30 for minor in pyo3):
        return lock
    return lock.replace(libc[0], f'name = "libc"\nversion = "0.2.{LIBC_PATCH}"\n{libc[2]}checksum = "{LIBC_SHA256}"')


def compile_crate(source: Path, unit: Unit, env: dict[str, str], output: Path) -> list[Path]:
    """Returns the static library, which is in `output`."""
    manifest, abi3 = source / unit.manifest, unit.abi3
    # Without a workspace, Cargo would look for one above the cache.
    if not any(path.is_file() and "[workspace" in path.read_text(encoding="utf-8") for path in (manifest, source / "Cargo.toml")):
        with manifest.open("a") as file:
            file.write("\n[workspace]\n")
    output.mkdir(exist_ok=True)
    (output / "pyo3.cfg").write_text(PYO3_CONFIG.format(version=abi3 or PYTHON, abi3=str(bool(abi3)).lower()))
    own = environment(output) | {"PYO3_CONFIG_FILE": str(output / "pyo3.cfg"), "PYO3_BUILD_EXTENSION_MODULE": "1"}
    own["CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS"] = "fallback"
    advice = "`rustup update` may help"
    if conda.locked("rust"):
        own["CARGO_ENCODED_RUSTFLAGS"] = f"--sysroot={sysroot()}"
        advice = "if the package needs a newer Rust, install it and set EUSTON_HOST_TOOLS=1"
    options = ["--release", "--lib", "--target", TARGET, "--crate-type", "staticlib", *(f"--features={name}" for name in unit.features)]
    # The package's Cargo.lock has the hash of each crate.
    if locks := [path for parent in manifest.parents if parent.is_relative_to(source) and (path := parent / "Cargo.lock").is_file()]:
        options.append("--locked")
    for lock in locks:
        lock.write_text(raise_libc(lock.read_text(encoding="utf-8")), encoding="utf-8")
    cargo(f"Cargo failed ({advice})", ["rustc", "--manifest-path", manifest, *options], PROFILE | own | env)
    return list(output.glob(f"{TARGET}/release/*.a"))
