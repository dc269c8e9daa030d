"""Chooses where a package's WASI wheel comes from: the user's directories, the package index, or a recipe."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from .. import choices
from ..component import standard_library
from ..download import download
from ..requirements import Package, location
from ..system import BuildError, HashError, cache, cached, temporary_directory
from ..toolchain import Toolchain
from . import derived, recipes, sources, steps, wheels


@dataclass(frozen=True)
class Origin:
    package: Package
    # The wheel, or with a recipe the source package.
    url: str
    sha256: str
    recipe: recipes.Recipe | None = None

    @property
    def id(self) -> str:
        return self.sha256[:12] + (f"-{recipes.identify(self.recipe)}" if self.recipe else "")

    @property
    def entry(self) -> str:
        return f"wheels/{self.package.name}-{self.package.version}-{self.id}"

    def is_cached(self) -> bool:
        return (cache() / self.entry).is_dir()


def file_name(url: str) -> str:
    return unquote(urlsplit(url).path.rpartition("/")[2])


def wasi_wheel(package: Package, state: Path) -> dict[str, Any] | None:
    """Describes the file as a lock does."""
    own = [{"url": path.resolve().as_uri()} for path in wheels.supplied()]
    files = filter(None, [package.entry.get("archive"), *own, *package.entry.get("wheels", [])])
    return next((file for file in files if wheels.fits(file_name(location(file, state)), package.name, package.version)), None)


def find(package: Package, state: Path) -> Origin | None:
    def describe(file: dict[str, str], hashes: dict[str, str], recipe: recipes.Recipe | None) -> Origin:
        url = location(file, state)
        is_local = url.startswith("file:")
        sha256 = hashlib.sha256(Path(unquote(urlsplit(url).path)).read_bytes()).hexdigest() if is_local else hashes.get("sha256", "")
        return Origin(package, url, sha256, recipe)

    if file := wasi_wheel(package, state):
        return describe(file, file.get("hashes", {}), None)
    recipe = recipes.find(package.name, package.version)
    if not recipe and package.name in (*recipes.trusted(), *choices.read().compile):
        recipe = recipes.DERIVED
    if not recipe:
        return None
    if not (sdist := package.entry.get("sdist")):
        raise BuildError(f"the package index has no source package of {package.name} {package.version}")
    return describe(sdist, sdist.get("hashes", {}), recipe)


def content(toolchain: Toolchain, package: Package, url: str, sha256: str | None) -> bytes:
    try:
        return download(url, sha256, toolchain.mirror.settings, package.listed_by)
    except HashError as error:
        raise package.hash_error([str(error)]) from None


def obstacle(toolchain: Toolchain, package: Package, state: Path) -> str:
    """Why naming the package in euston.toml would not help. None of its code runs."""
    if not (sdist := package.entry.get("sdist")):
        return "the package index has no source package of it"
    try:
        archive = content(toolchain, package, location(sdist, state), sdist.get("hashes", {}).get("sha256"))
        return derived.obstacle(package.name, sources.pyproject(archive))
    except HashError:
        raise
    except BuildError as error:
        return str(error)


def wheel(toolchain: Toolchain, origin: Origin) -> tuple[str, bytes]:
    """Returns the file's name and content."""
    package, recipe = origin.package, origin.recipe
    if recipe is None:
        return file_name(origin.url), content(toolchain, package, origin.url, origin.sha256)

    def headers() -> Path:
        return sources.python_headers(standard_library(toolchain))

    def fill(target: Path) -> None:
        if missing := steps.missing_tools(recipe):
            raise BuildError(f"it needs {missing}")
        with temporary_directory() as work:
            source, root = sources.unpack(content(toolchain, package, origin.url, origin.sha256), Path(work)), Path(work, "root")
            if recipe.own_build:
                derived.build(toolchain, package, recipe, source, root, headers)
            else:
                steps.carry_out(recipe, package.version, source, root, headers)
            metadata = {f"licenses/{path.name}": path for path in sorted(source.glob("LICENSE*")) if path.is_file()}
            metadata |= {f"licenses/{name}/{path.name}": path for name in recipe.libraries for path in sorted(steps.library(name).glob("licenses/*"))}
            wheels.write(package.name, package.version, root, {"METADATA": source / "PKG-INFO", **metadata}, target)

    try:
        path = next(cached(origin.entry, fill).iterdir())
    except HashError:
        raise
    except BuildError as error:
        raise BuildError(f"cannot compile {package.name} {package.version}: {error}\n  A WASI wheel in the project's wheels/ needs no compilation.") from None
    return path.name, path.read_bytes()
