"""Compiles a package as its own build files describe."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from ..requirements import Package, read_toml, write_text
from ..system import BuildError
from ..toolchain import Toolchain
from . import backend, maturin, recipes, rust, steps, tools, wheels
from .progress import Progress
from .recipes import Recipe

# Build backends that choose the compiler and its options themselves.
UNSUPPORTED = {"mesonpy": "Meson", "scikit_build_core": "CMake", "py_build_cmake": "CMake"}


def obstacle(name: str, pyproject: dict[str, Any]) -> str:
    """Why the package's own build cannot work. Empty if it may."""
    if tool := UNSUPPORTED.get(pyproject.get("build-system", {}).get("build-backend", "").partition(".")[0]):
        return f"it is built with {tool}, and only maturin and setuptools are supported"
    return recipes.refused().get(name, "")


def build(toolchain: Toolchain, package: Package, recipe: Recipe, source: Path, root: Path, headers: Callable[[], Path]) -> None:
    """Writes the result to `root`, and other files beside it."""
    for file, pattern, replacement in recipe.edits:
        steps.edit(source, file, pattern, replacement)
    pyproject, work = read_toml(source / "pyproject.toml"), root.parent
    if recipe is recipes.DERIVED and (reason := obstacle(package.name, pyproject)):
        raise BuildError(reason)
    system = pyproject.get("build-system", {})
    metadata, include = root / wheels.metadata_directory(package.name, package.version), headers()
    with Progress(f"{package.name} {package.version}") as progress:
        if system.get("build-backend") == "maturin":
            units = [maturin.lay_out(pyproject, source, root)]
            if text := maturin.entry_points(pyproject.get("project", {})):
                write_text(metadata / "entry_points.txt", text)
        else:
            progress.step = "running its build"
            units = backend.build(toolchain, system, recipe.settings, source, metadata, include)
        crates = Recipe(package.name, units=units)
        if missing := steps.missing_tools(crates):
            raise BuildError(f"it needs {missing}")
        progress.step = "running cargo"
        # For the C code of its crates.
        env = {f"{name.upper()}_{tools.TARGET.replace('-', '_')}": str(tools.directory() / name) for name in ("cc", "ar")}
        objects = {unit.module: rust.compile_crate(source, unit, env, work / f"unit-{index}") for index, unit in enumerate(units)}
        steps.link(crates, objects, [], root)
