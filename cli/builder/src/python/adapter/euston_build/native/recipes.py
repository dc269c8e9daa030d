"""The format of the files in recipes/. Paths start at the unpacked source, and may be glob patterns.

Flags, commands and variables may contain {cc}, {ar}, {python}, {jobs}, {version}, {support} (recipes/support), {headers}
(CPython's), and the name of a library for its directory with include/ and lib/.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import asdict, dataclass, field
from functools import cache
from typing import Any

import tomli
from packaging.specifiers import SpecifierSet

from ..system import ADAPTER
from ..toolchain import COMPONENTIZE_PY

RECIPES = ADAPTER / "recipes"
SUPPORT = RECIPES / "support"
# Increase this when a change of the compilers, or of the code in this directory, must replace cached results.
REVISION = 1


@dataclass(frozen=True)
class Unit:
    """C files with the same flags, or one Rust crate."""

    # The extension module that it is linked into. Empty in a library.
    module: str = ""
    sources: list[str] = field(default_factory=list)
    exclude: list[str] = field(default_factory=list)
    flags: list[str] = field(default_factory=list)
    # Required for all code between a call of `setjmp` and its `longjmp`.
    setjmp: bool = False
    # The crate's Cargo.toml, and the version of Python whose stable ABI it uses, if any.
    manifest: str = ""
    abi3: str = ""
    features: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Recipe:
    name: str
    libraries: list[str] = field(default_factory=list)
    # A file, a regular expression that must match, and its replacement. Applied before the commands.
    edits: list[list[str]] = field(default_factory=list)
    commands: list[list[str]] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)
    units: list[Unit] = field(default_factory=list)
    # Each directory of the result, and what is copied into it.
    install: dict[str, list[str]] = field(default_factory=dict)
    # A package: its names in the index, and the versions that the recipe builds.
    packages: list[str] = field(default_factory=list)
    versions: str = ""
    # Whether the package's own build runs after the edits, in place of commands and units, and the settings for its backend (PEP 517).
    own_build: bool = False
    settings: dict[str, list[str]] = field(default_factory=dict)
    # Whether its tables of methods and properties cast functions. `-Wcast-function-type-mismatch` shows that.
    casts_functions: bool = False
    # If the modules pass a library's objects to each other, only the first has the libraries. It exports the symbols that match this.
    shared_symbols: str = ""
    # A library: the crate (NAME@VERSION) that has its source, or the file in Debian's pool/main and its SHA-1.
    crate: str = ""
    debian: str = ""
    sha1: str = ""
    sha256: str = ""

    @property
    def has_crate(self) -> bool:
        return any(unit.manifest for unit in self.units)


# For a package without a recipe.
DERIVED = Recipe("derived", own_build=True)


def read(name: str) -> dict[str, Any]:
    return tomli.loads((RECIPES / f"{name}.toml").read_text(encoding="utf-8"))


def load(kind: str, name: str) -> Recipe:
    table = read(f"{kind}/{name}")
    return Recipe(name, **{**table, "units": [Unit(**unit) for unit in table.get("units", [])]})


@cache
def for_packages() -> list[Recipe]:
    return [load("packages", path.stem) for path in sorted(RECIPES.glob("packages/*.toml"))]


def find(package: str, version: str) -> Recipe | None:
    named = (recipe for recipe in for_packages() if package in recipe.packages)
    return next((recipe for recipe in named if version and SpecifierSet(recipe.versions).contains(version, prereleases=True)), None)


@cache
def trusted() -> list[str]:
    names: list[str] = read("derived")["trusted"]
    return names


def refused() -> dict[str, str]:
    reasons: dict[str, str] = read("derived")["refused"]
    return reasons


def identify(recipe: Recipe) -> str:
    """Changes with each input of the build except a package's source."""
    steps = json.dumps(asdict(recipe, dict_factory=lambda pairs: {key: value for key, value in pairs if value and key != "versions"}))
    files = [path.read_text(encoding="utf-8") for path in sorted(SUPPORT.glob("*/*")) if f"{{support}}/{path.parent.name}" in steps]
    libraries = [identify(load("libraries", name)) for name in recipe.libraries]
    return hashlib.sha256(json.dumps([REVISION, COMPONENTIZE_PY, steps, files, libraries]).encode()).hexdigest()[:12]
