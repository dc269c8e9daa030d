"""The table [packages] of euston.toml, which the CLI passes in EUSTON_PACKAGES."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from dataclasses import dataclass, field

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import InvalidName, canonicalize_name

from .system import BuildError

TABLE = "[packages] in euston.toml"


@dataclass(frozen=True)
class Choices:
    installs_project: bool = False
    # Normalised names.
    omit: list[str] = field(default_factory=list)
    override: list[str] = field(default_factory=list)
    # Normalised names of the packages whose own build may run.
    compile: list[str] = field(default_factory=list)
    # Normalised names of the project's optional dependencies and dependency groups.
    extras: list[str] = field(default_factory=list)

    @property
    def overridden(self) -> set[str]:
        return set(map(name_of, self.override))

    @property
    def build_constraints(self) -> list[str]:
        """A constraint has no extras."""
        requirements = list(map(Requirement, self.override))
        for requirement in requirements:
            requirement.extras = set()
        return list(map(str, requirements))

    def omit_line(self, names: Iterable[str]) -> str:
        return f"omit = {json.dumps(list(dict.fromkeys([*self.omit, *names])))}"

    def compile_line(self, names: Iterable[str]) -> str:
        return f"compile = {json.dumps(list(dict.fromkeys([*self.compile, *names])))}"


def name_of(requirement: str) -> str:
    return canonicalize_name(Requirement(requirement).name)


def read() -> Choices:
    return parse(os.environ.get("EUSTON_PACKAGES") or "{}")


def names(key: str, texts: list[str]) -> list[str]:
    try:
        return [canonicalize_name(name, validate=True) for name in texts]
    except InvalidName as error:
        raise BuildError(f"`{key}` under {TABLE} must list the names of Python packages: {error}") from None


def parse(text: str) -> Choices:
    try:
        table = json.loads(text)
        install = table.get("install", "dependencies")
        omit, override, compiled, extras = lists = [table.get(key, []) for key in ("omit", "override", "compile", "extras")]
        if install not in ("project", "dependencies") or not all(isinstance(part, list) for part in lists):
            raise ValueError("unexpected value")
        choices = Choices(install == "project", names("omit", omit), override, names("compile", compiled), names("extras", extras))
        others = {"overrides": choices.overridden, "compiles": set(choices.compile)}
    except InvalidRequirement as error:
        raise BuildError("\n  ".join([f"`override` under {TABLE} has an invalid requirement:", *str(error).splitlines()])) from None
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        raise BuildError(f"cannot read EUSTON_PACKAGES: {error}") from None
    for verb, named in others.items():
        if both := named.intersection(choices.omit):
            raise BuildError(f"{TABLE} both omits and {verb} {', '.join(sorted(both))}; keep each name in only one list")
    return choices
