"""Runs a package's own build backend, which compiles its C and C++ through driver.py."""

from __future__ import annotations

import json
import os
import shlex
import sys
from pathlib import Path
from typing import Any

from ..requirements import build_constraints, list_option
from ..system import ADAPTER, BuildError, attempt, cache, failure, remove
from ..toolchain import Toolchain
from . import rust, tools, wheels
from .recipes import SUPPORT, Unit

# What PEP 517 specifies for a package that names none.
DEFAULT_BACKEND = "setuptools.build_meta:__legacy__"


def environment(work: Path, headers: Path) -> dict[str, str]:
    """Writes the programs that it names. They are in PATH, because a build splits these variables at spaces."""
    programs = work / "bin"
    programs.mkdir()
    driver = ["env", f"PYTHONPATH={ADAPTER}", sys.executable, "-m", "euston_build.native.driver", str(work), str(headers)]
    for name, command in {"wasi-cc": driver, "wasi-c++": driver, "wasi-ar": [str(tools.directory() / "ar")]}.items():
        rust.script(programs / name, f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    return {
        **dict.fromkeys(["CFLAGS", "CXXFLAGS", "CPPFLAGS", "LDFLAGS", "ARCHFLAGS", "CPATH", "C_INCLUDE_PATH", "CPLUS_INCLUDE_PATH"], ""),
        "CC": "wasi-cc",
        "CXX": "wasi-c++",
        "LDSHARED": "wasi-cc -shared",
        "LDCXXSHARED": "wasi-c++ -shared",
        "AR": "wasi-ar",
        "RANLIB": "true",
        "PATH": os.pathsep.join([str(programs), str(work / "tools" / "bin"), os.environ.get("PATH", os.defpath)]),
        "PYTHONPATH": str(work / "tools"),
        "_PYTHON_HOST_PLATFORM": "wasi-0.0.0-wasm32",
        "TMPDIR": str(work),
        "EUSTON_CACHE": str(cache().parent),
    }


def build(toolchain: Toolchain, system: dict[str, Any], settings: dict[str, list[str]], source: Path, metadata: Path, headers: Path) -> list[Unit]:
    """`system` is the package's [build-system]. Unpacks its wheel, whose .dist-info becomes `metadata`, and returns the crates that it lacks."""
    root, work = metadata.parent, metadata.parent.parent
    output, env = work / "output", environment(work, headers)
    output.mkdir()
    (output / "settings.json").write_text(json.dumps({key: [word.format(support=SUPPORT) for word in words] for key, words in settings.items()}))

    def install(requirements: list[str]) -> None:
        result = toolchain.uv(["install", "--target", work / "tools", *build_constraints("--constraints"), *list_option("--requirements", requirements)])
        if result.returncode != 0:
            raise failure("cannot install the tools that its build requires", result)

    def call(hook: str) -> None:
        backend = [system.get("build-backend", DEFAULT_BACKEND), *system.get("backend-path", [])]
        result = attempt([sys.executable, "-S", Path(__file__).with_name("backend_hooks.py"), hook, work / "tools", output, *backend], env, source)
        if result.returncode != 0:
            raise failure("its build failed", result)

    requirements = system.get("requires") or ["setuptools"]
    install(requirements)
    call("requires")
    if more := json.loads((output / "requires.json").read_text()):
        install([*requirements, *more])
    call("build")
    if not (wheel := next(output.glob("*.whl"), None)):
        raise BuildError("its build wrote no wheel")
    wheels.install(wheel.name, wheel.read_bytes(), root)
    # Backends spell the package's name in different ways.
    for directory in list(root.glob("*.dist-info")):
        remove(directory / "RECORD")
        directory.rename(metadata)
    crates = json.loads((output / "crates.json").read_text()) if (output / "crates.json").is_file() else []
    if other := [crate["module"] for crate in crates if crate["binding"] != "PyO3"]:
        raise BuildError(f"{', '.join(other)} is Rust code that does not use PyO3")
    return [Unit(crate["module"], manifest=crate["manifest"], features=crate["features"]) for crate in crates]
