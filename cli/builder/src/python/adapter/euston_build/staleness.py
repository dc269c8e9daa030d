"""Finds the requirements that uv.lock does not meet. `uv lock --check` would also refuse a lock from another index than the mirror."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from pathlib import Path
from typing import Any

from packaging.requirements import InvalidRequirement, Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from .graph import applies
from .manifest import PYPROJECT, Manifest
from .plan import locked_versions
from .requirements import read_toml

DIRECTORIES = ("editable", "virtual", "directory")
# uv ignores the specifier of a requirement with one of these sources.
SOURCES = {*DIRECTORIES, "git", "url", "path"}


def unmet(project: Manifest, path: Path, markers: dict[str, str], ignored: Container[str]) -> list[str]:
    """Covers the project, its default groups, and the packages in directories that these require."""
    lock = read_toml(path)
    entries = {entry["name"]: entry for entry in lock.get("package", [])}
    directories = {name: path.parent / entry["source"][key] for name, entry in entries.items() for key in DIRECTORIES if key in entry.get("source", {})}
    directories[project.name] = Path()
    versions = locked_versions([lock])
    found: list[str] = []
    # Each item has a package and one of its extras, or an empty text for its own dependencies.
    pending = [(project.name, "")]

    def compare(owner: str, extra: str, lines: Iterable[object], records: list[dict[str, Any]]) -> None:
        environment = markers | {"extra": extra}
        records = [record for record in records if applies(record.get("marker"), environment)]
        for requirement in parse(lines, environment):
            name = canonicalize_name(requirement.name)
            if name != owner and name in ignored:
                continue
            if name != owner and not is_met(requirement, [record for record in records if record["name"] == name], versions.get(name, [])):
                requirement.marker = None
                found.append(str(requirement) if owner == project.name else f"{requirement} (for {owner})")
            if name in directories:
                pending.extend([item for one in ("", *sorted(requirement.extras)) if (item := (name, canonicalize_name(one))) not in pending])

    own = entries.get(project.name, {})
    # A workspace's root that is not a project has its groups in the lock's manifest.
    groups = own.get("metadata", {}).get("requires-dev") or own.get("dev-dependencies") or lock.get("manifest", {}).get("dependency-groups", {})
    for group in map(canonicalize_name, project.groups):
        compare(project.name, "", in_group(normalised(project.table("dependency-groups")), group), groups.get(group, []))
    for name, extra in pending:
        entry = entries.get(name, {})
        records = entry.get("metadata", {}).get("requires-dist") or [*entry.get("dependencies", []), *entry.get("optional-dependencies", {}).get(extra, [])]
        compare(name, extra, declared(directories[name], extra), records)
    return list(dict.fromkeys(found))


def is_met(requirement: Requirement, records: list[dict[str, Any]], versions: list[str]) -> bool:
    """`records` are the requirements of that name for which the lock was made. A changed specifier counts only if it excludes a locked version."""
    extras = {extra for record in records for extra in record.get("extras", record.get("extra", []))}
    if not records or not extras.issuperset(map(canonicalize_name, requirement.extras)):
        return False
    is_unchanged = any(SOURCES & record.keys() or SpecifierSet(record.get("specifier", "")) == requirement.specifier for record in records)
    return is_unchanged or all(requirement.specifier.contains(version, prereleases=True) for version in versions)


def parse(lines: Iterable[object], markers: dict[str, str]) -> Iterator[Requirement]:
    for line in lines:
        try:
            requirement = Requirement(str(line))
        except InvalidRequirement:
            continue
        if applies(str(requirement.marker or ""), markers):
            yield requirement


def declared(directory: Path, extra: str) -> list[object]:
    """Of dynamic dependencies, only the files that setuptools reads are known without a build."""
    package = Manifest(read_toml(directory / PYPROJECT), has_requirements=False, locks=[])
    if extra:
        return list(normalised(package.table("project.optional-dependencies")).get(extra, []))
    if "dependencies" not in package.table("project").get("dynamic", ()):
        return list(package.table("project").get("dependencies", []))
    names = package.table("tool.setuptools.dynamic.dependencies").get("file", [])
    files = [directory / name for name in ([names] if isinstance(names, str) else names)]
    return [line.partition(" #")[0].strip() for file in files if file.is_file() for line in file.read_text(encoding="utf-8", errors="replace").splitlines()]


def in_group(groups: dict[str, Any], name: str) -> Iterator[object]:
    others = {key: value for key, value in groups.items() if key != name}
    for item in groups.get(name, []):
        yield from in_group(others, canonicalize_name(item.get("include-group", ""))) if isinstance(item, dict) else [item]


def normalised(table: dict[str, Any]) -> dict[str, Any]:
    return {canonicalize_name(name): value for name, value in table.items()}
