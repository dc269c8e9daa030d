"""Tells `euston init` what the build would say about the project's packages, and compiles nothing."""

from __future__ import annotations

from pathlib import Path

from . import packages
from .choices import TABLE
from .native import origin, steps
from .requirements import STATE
from .resolution import resolve
from .system import NativeCodeError, temporary_directory, warn
from .toolchain import Toolchain


def report(toolchain: Toolchain) -> None:
    """Prints the name of each package, and `compile NAME` for each that euston.toml must name. The problems are warnings and errors, as in a build."""
    resolution = resolve(toolchain, STATE)
    resolved = resolution.packages
    print(*(package.name for package in resolved), sep="\n")
    unknown = []
    for package in resolved:
        if packages.local_directory(package, STATE) == Path.cwd() or packages.cache_entry(package, STATE).is_dir():
            continue
        if found := origin.find(package, STATE):
            if found.recipe and not found.is_cached() and (missing := steps.missing_tools(found.recipe)):
                warn(f"{package.name} {package.version}: the build compiles it, and needs {missing}")
        elif not packages.is_known_to_work(package):
            unknown.append(package)
    with temporary_directory() as work, resolution.explained():
        try:
            packages.fetch_pure(toolchain, [(package, Path(work, package.name)) for package in unknown], STATE)
        except NativeCodeError as error:
            propose([name for name, reason in error.obstacles.items() if not reason])
            if others := {name: reason for name, reason in error.obstacles.items() if reason}:
                raise packages.refusal([package for package in unknown if package.name in others], others) from None


def propose(names: list[str]) -> None:
    if names:
        print(*(f"compile {name}" for name in names), sep="\n")
        warn(f"`compile` under {TABLE} names {', '.join(names)}, so the build runs that code on this machine, to compile it. Remove a name that you do not trust")
