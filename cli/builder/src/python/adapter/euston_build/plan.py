"""Chooses the files and locks from which the project's packages come."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from packaging.utils import canonicalize_name

from . import graph
from .choices import Choices
from .manifest import PYPROJECT, REQUIREMENTS, Manifest
from .requirements import LEFT_OUT, MARKERS, Request, read_toml

LINUX = MARKERS | {"sys_platform": "linux", "platform_system": "Linux"}


def request(project: Manifest, chosen: Choices) -> Request:
    base = Request(excludes=[*LEFT_OUT, *chosen.omit], overrides=chosen.override)
    if chosen.installs_project:
        # A package that requires the project must not get its namesake from the index.
        pins = [f"{project.name} @ {Path.cwd().as_uri()}"] if project.name and project.is_package else []
        base = replace(base, pins=pins, markers=markers(project), also_reads=[PYPROJECT, Path("setup.py"), Path("setup.cfg")])
        if project.is_setup_script:
            return replace(base, lines=[f"-e {Path.cwd().as_uri()}" + f"[{','.join(chosen.extras)}]" * bool(chosen.extras)])
    if project.uses_requirements if chosen.installs_project else project.has_requirements:
        return replace(base, files=[REQUIREMENTS])
    if chosen.installs_project:
        base = replace(base, options=[f"--group={name}" for name in project.groups])
    if project.has_standard_dependencies:
        base = replace(base, files=[PYPROJECT], options=[*base.options, *project.selectors(chosen.extras)])
    else:
        base = replace(base, lines=project.poetry_requirements(keeps_single=not chosen.installs_project, extras=chosen.extras))
    locks = [project.lock] if chosen.installs_project and project.lock else project.locks
    versions = locked_versions(list(map(read_toml, locks)))
    if chosen.installs_project:
        versions.pop(project.name, None)
    # Another version of one package may need other versions of its dependencies.
    if chosen.overridden & versions.keys():
        return replace(base, preferred=as_pylock(versions))
    pins = [f"{name}=={found[0]}" for name, found in versions.items() if len(found) == 1]
    if not chosen.installs_project:
        # A dependency with several constraints has several locked versions, and so no pin.
        listed = {canonicalize_name(name) for name, value in project.table("tool.poetry.dependencies").items() if isinstance(value, list)}
        versions = {name: found for name, found in versions.items() if name in listed and not project.has_standard_dependencies}
    return replace(base, pins=[*base.pins, *pins], preferred=as_pylock(versions) if versions else "")


def markers(project: Manifest) -> dict[str, str]:
    """A project that uv resolves only for Linux gets its packages for Linux."""
    environments = project.table("tool.uv").get("environments", [])
    environments = [environments] if isinstance(environments, str) else environments
    candidates = (MARKERS, LINUX, LINUX | {"platform_machine": "x86_64"})
    return next((one for one in candidates if any(graph.applies(marker, one) for marker in environments)), MARKERS)


def locked_versions(locks: list[dict[str, Any]]) -> dict[str, list[str]]:
    """The versions of each package in lock files of uv and Poetry."""
    versions: dict[str, set[str]] = {}
    for entry in (entry for lock in locks for entry in lock.get("package", [])):
        if "version" in entry:
            versions.setdefault(canonicalize_name(entry["name"]), set()).add(entry["version"])
    return {name: sorted(found) for name, found in sorted(versions.items())}


def as_pylock(versions: dict[str, list[str]]) -> str:
    entries = (f"[[packages]]\nname = {json.dumps(name)}\nversion = {json.dumps(version)}\n" for name, found in versions.items() for version in found)
    return "".join(['lock-version = "1.0"\ncreated-by = "euston"\n', *entries])
