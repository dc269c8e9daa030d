"""Compiles a crate that uses PyO3 for WASI."""

from __future__ import annotations

import shutil
from pathlib import Path

from ..system import attempt, run
from ..toolchain import PYTHON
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
# A package's own profile takes several times as long. A recipe can override these.
PROFILE = {
    "CARGO_PROFILE_RELEASE_OPT_LEVEL": "1",
    "CARGO_PROFILE_RELEASE_LTO": "off",
    "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16",
}


def linker() -> list[str | Path]:
    """The command, or an empty list if Rust or its target is missing."""
    if not (shutil.which("cargo") and shutil.which("rustc")):
        return []
    libraries = Path(attempt(["rustc", "--print", "sysroot"]).stdout.strip(), "lib", "rustlib")
    program = next(libraries.glob("*/bin/rust-lld"), None)
    return [program, "-flavor", "wasm"] if program and (libraries / TARGET).is_dir() else []


def compile_crate(source: Path, manifest: Path, abi3: str, env: dict[str, str], output: Path) -> list[Path]:
    """Returns the static library, which is in `output`."""
    # Without a workspace, Cargo would look for one above the cache.
    if not any(path.is_file() and "[workspace" in path.read_text(encoding="utf-8") for path in (manifest, source / "Cargo.toml")):
        with manifest.open("a") as file:
            file.write("\n[workspace]\n")
    output.mkdir(exist_ok=True)
    (output / "pyo3.cfg").write_text(PYO3_CONFIG.format(version=abi3 or PYTHON, abi3=str(bool(abi3)).lower()))
    wrapper = output / "rustc-wrapper"
    wrapper.write_text(RUSTC_WRAPPER)
    wrapper.chmod(0o755)
    own = {
        "RUSTC_WRAPPER": str(wrapper),
        "PYO3_CONFIG_FILE": str(output / "pyo3.cfg"),
        "PYO3_BUILD_EXTENSION_MODULE": "1",
        "CARGO_TARGET_DIR": str(output),
        "CARGO_ENCODED_RUSTFLAGS": "",
        # A linter that is meant for the caller's own code would judge this package.
        "RUSTC_WORKSPACE_WRAPPER": "",
    }
    # The package's Cargo.lock has the hash of each crate. Cargo runs in the project, whose settings may name a mirror.
    cargo = ["cargo", "rustc", "--locked", "--manifest-path", str(manifest), "--release", "--lib", "--target", TARGET, "--crate-type", "staticlib"]
    run("Cargo failed (`rustup update` may help)", cargo, PROFILE | own | env)
    return list(output.glob(f"{TARGET}/release/*.a"))
