"""Translates Poetry's own notation for dependencies into standard requirements."""

from __future__ import annotations

import re
from collections.abc import Container
from typing import Any

from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import InvalidVersion

from .system import BuildError
from .toolchain import PYTHON

ALTERNATIVE = re.compile(r"\|\|?")
# Commas or spaces separate the terms of a constraint, and a space may follow an operator.
TERM = re.compile(r"(?:([<>=!~^]+)\s*)?([^\s,]+)")
PATCH_RELEASES_MAX = 30


def requirements(table: dict[str, Any], python: str = "*", keeps_single: bool = False, selected: Container[str] = ()) -> list[str]:
    """
    Translates [tool.poetry.dependencies] for Linux and the newest Python that the constraint `python` allows.
    With `keeps_single`, a dependency that is not a list counts whatever its `python` and `platform` say.
    Of the optional dependencies, only the `selected` ones count.
    """
    lines = []
    for name, value in table.items():
        for entry in [] if name == "python" else value if isinstance(value, list) else [value]:
            options = entry if isinstance(entry, dict) else {"version": entry}
            is_wanted = not options.get("optional") or canonicalize_name(name) in selected
            if is_wanted and ((keeps_single and not isinstance(value, list)) or applies(options, python)):
                lines.append(requirement(name, options))
    return lines


def requirement(name: str, options: dict[str, Any]) -> str:
    version = options.get("version")
    if not isinstance(version, str) or ALTERNATIVE.search(version):
        raise BuildError(f"pyproject.toml: {name} has no single range of versions; export a requirements.txt with Poetry")
    extras = f"[{','.join(options['extras'])}]" if options.get("extras") else ""
    marker = f"; {options['markers']}" if "markers" in options else ""
    return f"{name}{extras}{specifiers(version)}{marker}"


def applies(options: dict[str, Any], python: str) -> bool:
    platforms = (TERM.findall(part) for part in ALTERNATIVE.split(str(options.get("platform", "*"))))
    is_for_linux = any(all((name in ("linux", "*")) != (operator == "!=") for operator, name in terms) for terms in platforms)
    return is_for_linux and ("python" not in options or allows(str(options["python"]), newest_python(python)))


def newest_python(constraint: str) -> str:
    """A project that excludes the guest's Python has no entries for it, and would lose those dependencies."""
    versions = (f"3.{minor}.{patch}" for minor in range(int(PYTHON.partition(".")[2]), -1, -1) for patch in range(PATCH_RELEASES_MAX))
    return next((version for version in versions if allows(constraint, version)), f"{PYTHON}.0")


def allows(constraint: str, python: str) -> bool:
    # A version of Python without a patch number stands for all its releases.
    parts = [re.sub(r"^(==\d+\.\d+)$", r"\1.*", specifiers(part)) for part in ALTERNATIVE.split(constraint)]
    try:
        return any(SpecifierSet(part).contains(python) for part in parts)
    except (InvalidSpecifier, InvalidVersion):
        raise BuildError(f"pyproject.toml: {constraint!r} is not a constraint on the version of Python") from None


def specifiers(constraint: str) -> str:
    """Translates a constraint without alternatives."""
    return ",".join(specifier(operator, version) for operator, version in TERM.findall(constraint) if version != "*")


def specifier(operator: str, version: str) -> str:
    release = re.match(r"[0-9]{1,20}(\.[0-9]{1,20})*", version)
    if operator not in ("^", "~") or not release:
        return f"=={version}" if operator in ("", "=") else operator + version
    numbers = [int(number) for number in release[0].split(".")]
    last = len(numbers) - 1
    fixed = min(1, last) if operator == "~" else next((at for at, number in enumerate(numbers) if number), last)
    return f">={version},<{'.'.join(map(str, [*numbers[:fixed], numbers[fixed] + 1]))}"
