"""Finds what requires each package of a resolution, and each package that is excluded from it."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

from packaging.utils import canonicalize_name

from . import choices, graph
from .graph import Graph
from .project import with_included
from .requirements import Package, Request, compile_command, is_current, mark_current, solve, write_text
from .system import cached, failure, warn
from .toolchain import Toolchain

# An application may need this one to run, unlike the servers and tools that are left out with it.
GREENLET = "greenlet"
LIMIT = re.compile(r"([\w.-]+) *(?:[=~>]=) *(\d+(?:\.\d+)*)")


def run(toolchain: Toolchain, state: Path, request: Request, packages: dict[str, Package]) -> Graph:
    """Resolves again, with an empty package in place of each excluded one. The real one may not even build."""
    if request.is_empty:
        return Graph()
    output = state / "required.txt"
    versions = [f"{package.name}=={package.version}\n" for package in packages.values() if package.version]
    inputs = [*compile_command(toolchain, request)[1], versions]
    if not is_current(output, inputs):
        allowed = allowed_versions(request)
        # An override loses the markers of a requirement, and SQLAlchemy requires greenlet only on other machines.
        exact = [name for name in request.excludes if name != GREENLET]
        for replaced, options in ((exact, ["--offline"]), (exact, []), (request.excludes, ["--offline"])):
            write_text(output, "".join(versions))
            pins = [pin for pin in request.pins if choices.name_of(pin) not in replaced]
            empty = [empty_package(name, allowed.get(name, "0")) for name in replaced]
            command, _ = compile_command(toolchain, replace(request, excludes=[], pins=pins, overrides=[*request.overrides, *empty]))
            result = solve(toolchain.uv_once, ["pip", *command, *options, "--no-header", "--output-file", output])
            if result.returncode == 0:
                mark_current(output, inputs)
                break
        else:
            warn(str(failure("cannot tell which packages are left out, and what requires them", result)))
            return Graph(others=set(request.excludes))
    return graph.parse(output.read_text(encoding="utf-8"), request.markers)


def allowed_versions(request: Request) -> dict[str, str]:
    """The highest lower limit of each package in the request's files, because their constraints also apply to an override."""
    texts = (path.read_bytes().replace(b"\0", b"").decode(errors="ignore") for file in request.files for path in with_included(file, set()))
    limits = sorted((limit for text in texts for limit in LIMIT.findall(text)), key=lambda limit: list(map(int, limit[1].split("."))))
    return {canonicalize_name(name): version for name, version in limits}


def empty_package(name: str, version: str) -> str:
    text = f'[project]\nname = "{name}"\nversion = "{version}"\n'
    return f"{name} @ {cached(f'empty/{name}-{version}', lambda target: write_text(target / 'pyproject.toml', text)).as_uri()}"
