"""Lays a package out as maturin does: https://www.maturin.rs/project_layout.html."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

from ..requirements import read_toml, write_text
from ..system import BuildError
from .recipes import Unit

# The package around an extension that has no Python code.
WRAPPER = """\
from . import {name}
from .{name} import *

__doc__ = {name}.__doc__
globals().update((key, value) for key, value in vars({name}).items() if key == "__all__")
"""


def lay_out(pyproject: dict[str, Any], source: Path, root: Path) -> Unit:
    """Writes the Python code to `root`, and returns the crate."""
    settings = pyproject.get("tool", {}).get("maturin", {})
    if (bindings := settings.get("bindings", "pyo3")) not in ("pyo3", "pyo3-ffi"):
        raise BuildError(f"its Rust code has the bindings {bindings!r}, and only PyO3 is supported")
    manifest = settings.get("manifest-path") or ("Cargo.toml" if (source / "Cargo.toml").is_file() else "rust/Cargo.toml")
    crate = read_toml(source / manifest)
    names = [settings.get("module-name"), crate.get("lib", {}).get("name"), pyproject.get("project", {}).get("name"), crate.get("package", {}).get("name")]
    module = next(filter(None, names), "").replace("-", "_")
    if not (crate and all(map(str.isidentifier, module.split(".")))):
        raise BuildError(f"its source lacks {manifest}, or a valid name for the module")
    package = module.partition(".")[0]
    python = source / settings.get("python-source", "src" if (source / "src" / package / "__init__.py").is_file() else "")
    if (python / package).is_dir():
        for name in {package, *settings.get("python-packages", [])}:
            shutil.copytree(python / name, root / name, ignore=shutil.ignore_patterns("__pycache__", "*.so"), dirs_exist_ok=True)
    elif module == package:
        write_text(root / package / "__init__.py", WRAPPER.format(name=package))
    return Unit(module if module != package else f"{package}.{package}", manifest=manifest, features=settings.get("features", []))


def entry_points(project: dict[str, Any]) -> str:
    """The content of entry_points.txt for the table [project]."""
    groups = {"console_scripts": project.get("scripts", {}), **project.get("entry-points", {})}
    return "".join(f"[{group}]\n" + "".join(f"{name} = {target}\n" for name, target in entries.items()) for group, entries in groups.items() if entries)
