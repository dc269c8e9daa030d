"""Takes the packages of uv.lock as they are, like `uv sync --frozen --no-dev`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from . import choices, manifest
from .manifest import PYPROJECT
from .native.origin import file_name
from .requirements import Package, Request, compile_lock, is_current, location, mark_current
from .system import BuildError, failure
from .toolchain import Toolchain

PYPI = "https://pypi.org/simple"


def export(toolchain: Toolchain, lock: Path, output: Path, pruned: Sequence[str] = ()) -> Path:
    """Writes a pylock.toml, or annotated requirements. The packages that only those of `pruned` require are left out with them."""
    options = [*manifest.read().selectors(choices.read().extras), *(f"--prune={name}" for name in pruned)]
    inputs: list[object] = [toolchain.id, lock.read_bytes().hex(), PYPROJECT.read_bytes().hex(), options]
    if not is_current(output, inputs):
        form = ["--format", "pylock.toml"] if output.suffix == ".toml" else ["--format", "requirements.txt", "--no-hashes"]
        result = toolchain.uv_once(["export", "--frozen", "--no-dev", "--no-header", *form, *options, "--output-file", output])
        if result.returncode != 0:
            raise failure(f"cannot read {lock.name}", result)
        mark_current(output, inputs)
    return output


def from_mirror(toolchain: Toolchain, state: Path, packages: dict[str, Package]) -> dict[str, Package]:
    """If a mirror replaces PyPI, takes the mirror's URL for each of PyPI's files. The hashes stay those of the lock."""
    public = [package for package in packages.values() if package.entry.get("index", "").rstrip("/") == PYPI]
    if not public or toolchain.mirror.settings.get("index-url", PYPI).rstrip("/") == PYPI:
        return packages
    request = Request(lines=[f"{package.name}=={package.version}" for package in public], options=["--no-deps"])
    mirrored = compile_lock(toolchain, state / "pylock.mirror.toml", request)
    return packages | {package.name: relocated(package, mirrored.get(package.name), state) for package in public}


def relocated(package: Package, mirrored: Package | None, state: Path) -> Package:
    def files(entry: dict[str, Any]) -> list[dict[str, Any]]:
        return list(filter(None, [entry.get("sdist"), *entry.get("wheels", [])]))

    urls = {file_name(url := location(file, state)): url for file in files(mirrored.entry if mirrored else {})}
    found = [file | {"url": urls[name]} for file in files(package.entry) if (name := file_name(location(file, state))) in urls]
    if not found:
        raise BuildError(f"the package index has none of the files that uv.lock lists for {package.name} {package.version}")
    entry = {key: value for key, value in package.entry.items() if key != "sdist"}
    entry["wheels"] = [file for file in found if file["url"].endswith(".whl")]
    return replace(package, entry=entry | {"sdist": file for file in found if not file["url"].endswith(".whl")})
