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


def name_of(requirement: str) -> str:
    return canonicalize_name(Requirement(requirement).name)


def read() -> Choices:
    return parse(os.environ.get("EUSTON_PACKAGES") or "{}")


def parse(text: str) -> Choices:
    try:
        table = json.loads(text)
        install, omit, override = table.get("install", "dependencies"), table.get("omit", []), table.get("override", [])
        if install not in ("project", "dependencies") or not all(isinstance(part, list) for part in (omit, override)):
            raise ValueError("unexpected value")
        choices = Choices(install == "project", [canonicalize_name(name, validate=True) for name in omit], override)
        both = choices.overridden.intersection(choices.omit)
    except InvalidName as error:
        raise BuildError(f"`omit` under {TABLE} must list the names of Python packages: {error}") from None
    except InvalidRequirement as error:
        raise BuildError("\n  ".join([f"`override` under {TABLE} has an invalid requirement:", *str(error).splitlines()])) from None
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        raise BuildError(f"cannot read EUSTON_PACKAGES: {error}") from None
    if both:
        raise BuildError(f"{TABLE} both omits and overrides {', '.join(sorted(both))}")
    return choices
