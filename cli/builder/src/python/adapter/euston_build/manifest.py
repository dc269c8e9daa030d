"""What the project's files say about its packages, and about the project as a package."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

from packaging.utils import canonicalize_name

from . import poetry
from .project import with_included
from .requirements import read_toml
from .system import BuildError

PYPROJECT, REQUIREMENTS = Path("pyproject.toml"), Path("requirements.txt")
# A line of a requirements file that names the working directory.
OWN_REQUIREMENT = re.compile(rb"^[ \t]*((-e|--editable)[ \t=]*|[\w.-]+ *@ *)?(file:)?\./?(\[[^]\n]*])?[ \t\r]*(#.*)?$", re.MULTILINE)


@dataclass(frozen=True)
class Manifest:
    pyproject: dict[str, Any]
    has_requirements: bool
    # The files that exist, the one with precedence first.
    locks: list[Path]

    def table(self, path: str) -> dict[str, Any]:
        table = self.pyproject
        for key in path.split("."):
            if not isinstance(table := table.get(key, {}), dict):
                raise BuildError(f"{PYPROJECT}: {path} is not a table")
        return table

    @property
    def name(self) -> str:
        """Empty if only the build backend knows it."""
        return canonicalize_name(self.table("project").get("name") or self.table("tool.poetry").get("name", ""))

    @property
    def has_standard_dependencies(self) -> bool:
        return "dependencies" in {*self.table("project"), *self.table("project").get("dynamic", ())}

    @property
    def extras(self) -> list[str] | None:
        """None if only the build backend knows them."""
        if not self.name or "optional-dependencies" in self.table("project").get("dynamic", ()):
            return None
        return sorted({*self.names("project.optional-dependencies"), *self.names("tool.poetry.extras"), *self.names("dependency-groups")})

    def names(self, path: str) -> set[str]:
        return set(map(canonicalize_name, self.table(path)))

    def selectors(self, extras: Sequence[str]) -> list[str]:
        """uv's options for these extras and dependency groups. An extra takes precedence over a group of the same name."""
        groups = self.names("dependency-groups") - self.names("project.optional-dependencies")
        return [f"--group={name}" if name in groups else f"--extra={name}" for name in extras]

    @property
    def groups(self) -> list[str]:
        """The dependency groups that `uv sync --no-dev` installs."""
        groups = self.table("tool.uv").get("default-groups", [])
        return [name for name in (self.table("dependency-groups") if groups == "all" else groups) if name != "dev"]

    @property
    def lock(self) -> Path | None:
        """The lock that takes precedence over requirements.txt. `uv init` leaves one without dependencies."""
        project = self.table("project")
        if project.get("dependencies") or "dependencies" in project.get("dynamic", ()) or self.groups:
            return next(iter(self.locks), None)
        try:
            is_listed = bool(self.poetry_requirements(keeps_single=True))
        except BuildError:
            return None
        return next((lock for lock in self.locks if is_listed and lock.name == "poetry.lock"), None)

    @property
    def uses_requirements(self) -> bool:
        return self.has_requirements and not self.lock

    @property
    def is_setup_script(self) -> bool:
        """Whether only setuptools' own files describe the project."""
        return not self.name and not self.has_requirements and Path("setup.py").is_file()

    @property
    def is_package(self) -> bool:
        """Whether the project's own tools would install it."""
        if self.requires_itself or self.is_setup_script:
            return True
        if not self.name or self.table("tool.poetry").get("package-mode") is False:
            return False
        return bool(self.table("tool.uv").get("package", "build-system" in self.pyproject))

    @property
    def requires_itself(self) -> bool:
        files = with_included(REQUIREMENTS, set()) if self.uses_requirements else []
        return any(OWN_REQUIREMENT.search(file.read_bytes().replace(b"\0", b"")) for file in files)

    @property
    def must_install(self) -> bool:
        """Users of Poetry and of requirements.txt often never install a project that declares a build backend."""
        is_poetry = self.table("tool.poetry") or (self.lock and self.lock.name == "poetry.lock")
        return self.requires_itself or not (self.uses_requirements or is_poetry)

    @property
    def requires_python(self) -> str:
        """Of Poetry's alternatives, this is the last."""
        return poetry.specifiers(poetry.ALTERNATIVE.split(self.python_constraint)[-1])

    @property
    def python_constraint(self) -> str:
        return str(self.table("project").get("requires-python") or self.table("tool.poetry.dependencies").get("python", "*"))

    def poetry_requirements(self, keeps_single: bool, extras: Sequence[str] = ()) -> list[str]:
        selected = [name for extra, names in self.table("tool.poetry.extras").items() if canonicalize_name(extra) in extras for name in names]
        return poetry.requirements(self.table("tool.poetry.dependencies"), self.python_constraint, keeps_single, set(map(canonicalize_name, selected)))


def read() -> Manifest:
    locks = [path for path in (uv_lock(Path.cwd()), Path("poetry.lock")) if path.is_file()]
    return Manifest(read_toml(PYPROJECT), REQUIREMENTS.is_file(), locks)


def uv_lock(project: Path) -> Path:
    """A member of a workspace has its lock in the workspace's root."""
    for root in () if (project / "uv.lock").is_file() else project.parents:
        if (root / "uv.lock").is_file():
            members = read_toml(root / "pyproject.toml").get("tool", {}).get("uv", {}).get("workspace", {}).get("members", [])
            if any(fnmatch(project.relative_to(root).as_posix(), os.path.normpath(member)) for member in members):
                return root / "uv.lock"
    return project / "uv.lock"
