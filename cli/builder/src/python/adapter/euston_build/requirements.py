"""Resolves the project's dependencies for CPython on WASI, whatever the host runs."""

from __future__ import annotations

import hashlib
import json
import os
import re
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

import tomli
from packaging.markers import Marker
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from .mirror import without_credentials
from .native import recipes, wheels
from .project import with_included
from .system import BuildError, failure, say, warn
from .toolchain import PYTHON, Toolchain

# Servers, their accelerators and development tools. Most are native, and a sandbox has no use for any.
LEFT_OUT = """
    gunicorn uwsgi granian mod-wsgi gevent eventlet uvloop httptools watchfiles watchdog setproctitle greenlet
    fastapi-cli fastapi-cloud-cli fastar rignore
    ruff mypy librt black coverage pytest pytest-cov debugpy pre-commit uv
""".split()

MARKERS = {
    "implementation_name": "cpython",
    "implementation_version": f"{PYTHON}.0",
    "os_name": "posix",
    "platform_machine": "wasm32",
    "platform_python_implementation": "CPython",
    "platform_release": "0.0.0",
    "platform_system": "wasi",
    "platform_version": "0.0.0",
    "python_full_version": f"{PYTHON}.0",
    "python_version": PYTHON,
    "sys_platform": "wasi",
}

STATE = Path(".euston", "python-state")


@dataclass(frozen=True)
class Package:
    name: str
    version: str
    # Its entry in pylock.toml (PEP 751).
    entry: dict[str, Any]


def read_toml(path: Path) -> dict[str, Any]:
    if not path.is_file():
        return {}
    try:
        return tomli.loads(path.read_text(encoding="utf-8"))
    except ValueError as error:
        raise BuildError(f"cannot read {path}: {error}") from None


def resolve(toolchain: Toolchain, state: Path) -> list[Package]:
    """Keeps the versions of the previous build for as long as the requirements allow them."""
    state.mkdir(parents=True, exist_ok=True)
    own, pins, files = [], [], []
    pyproject = read_toml(Path("pyproject.toml"))
    if Path("requirements.txt").is_file():
        files = [Path("requirements.txt")]
    else:
        pins = locked_versions([read_toml(uv_lock(Path.cwd())), read_toml(Path("poetry.lock"))])
        if "dependencies" in {*pyproject.get("project", ()), *pyproject.get("project", {}).get("dynamic", ())}:
            files = [Path("pyproject.toml")]
        else:
            own = poetry_requirements(pyproject.get("tool", {}).get("poetry", {}).get("dependencies", {}))

    return supported(toolchain, state, compile_lock(toolchain, state / "pylock.toml", files, own, pins))


def uv_lock(project: Path) -> Path:
    """A member of a workspace has its lock in the workspace's root."""
    for root in () if (project / "uv.lock").is_file() else project.parents:
        if (root / "uv.lock").is_file():
            members = read_toml(root / "pyproject.toml").get("tool", {}).get("uv", {}).get("workspace", {}).get("members", [])
            if any(fnmatch(project.relative_to(root).as_posix(), os.path.normpath(member)) for member in members):
                return root / "uv.lock"
    return project / "uv.lock"


def supported(toolchain: Toolchain, state: Path, packages: dict[str, Package]) -> list[Package]:
    """Applies recipes/versions.toml."""
    rules = recipes.read("versions")
    supplied = [path.name for path in wheels.supplied()]
    before = {name: one.version for name, one in packages.items() if one.version and not any(wheels.fits(file, name, one.version) for file in supplied)}

    def add(name: str, specifier: str) -> dict[str, Package]:
        return compile_lock(toolchain, state / f"pylock.{name}.toml", [], [name + specifier], [])

    for rule in rules["raise"]:
        for name in rule["packages"]:
            if name in before and SpecifierSet(rule["from"]).contains(before[name], prereleases=True):
                added = add(name, rule["to"])
                packages = added | packages | {one: added[one] for one in added if one == name or one in rule.get("with", ())}
                warn(f"{name} {before[name]} is too old for Python {PYTHON} on WASI, so the image has {added[name].version}; require that version or a later one")
    for name, rule in rules["companions"].items():
        if name in packages:
            packages = {one: package for one, package in packages.items() if one != rule["removes"]} | add(rule["adds"], f"=={packages[name].version}")
    return list(packages.values())


def location(file: dict[str, str], state: Path) -> str:
    """The URL of a file of the lock."""
    return file.get("url") or (state / file["path"]).resolve().as_uri()


def compile_lock(toolchain: Toolchain, lock: Path, files: list[Path], own: list[str], pins: list[str]) -> dict[str, Package]:
    texts = [path.read_bytes().hex() for file in files for path in with_included(file, set())]
    # The lock has the URLs of the index that resolved it. A password may change without them.
    indexes = [without_credentials(toolchain.mirror.settings.get(key, "")) for key in ("index-url", "extra-index-url")]
    digest = hashlib.sha256(json.dumps([toolchain.id, indexes, texts, own, pins, LEFT_OUT, *map(str, wheels.supplied())]).encode()).hexdigest()
    stamp = lock.with_suffix(".sha256")
    if not (lock.is_file() and stamp.is_file() and stamp.read_text() == digest):
        say(f"Resolving {own[0] if len(own) == 1 else 'the dependencies'}")
        stamp.unlink(missing_ok=True)
        command: list[str | Path] = ["compile", *files, *wheels.find_links()]
        for option, lines in (("--excludes", LEFT_OUT), ("--constraints", pins), ("", own)):
            path = lock.with_name(f"{option.strip('-') or 'added'}.txt")
            path.write_text("".join(f"{line}\n" for line in lines))
            command += [option, path] if option else [path]
        # uv knows no WASI. It resolves for all platforms, and `select` evaluates the markers.
        result = toolchain.uv([*command, "--universal", "--python-version", PYTHON, "--output-file", lock])
        if result.returncode != 0:
            raise failure(f"cannot resolve the dependencies for Python {PYTHON}", result)
        stamp.write_text(digest)
    return select(read_toml(lock))


def select(lock: dict[str, Any]) -> dict[str, Package]:
    """The packages of a lock file that apply to WASI."""
    entries = [one for one in lock.get("packages", []) if "marker" not in one or Marker(one["marker"]).evaluate(MARKERS)]
    packages = [Package(canonicalize_name(one["name"]), one.get("version", ""), one) for one in entries]
    return {package.name: package for package in packages}


def locked_versions(locks: list[dict[str, Any]]) -> list[str]:
    """Constraints from the lock files of uv and Poetry. A package with several versions gets none."""
    versions: dict[str, set[str]] = {}
    for entry in (entry for lock in locks for entry in lock.get("package", [])):
        if "version" in entry:
            versions.setdefault(entry["name"], set()).add(entry["version"])
    return [f"{name}=={found.pop()}" for name, found in sorted(versions.items()) if len(found) == 1]


def poetry_requirements(table: dict[str, Any]) -> list[str]:
    """Translates [tool.poetry.dependencies]."""
    lines = []
    for name, value in table.items():
        options = {"version": value} if isinstance(value, str) else value
        if not isinstance(options, dict) or "version" not in options:
            raise BuildError(f"pyproject.toml: {name} has no single version; export a requirements.txt with Poetry")
        if name != "python" and not options.get("optional"):
            extras = f"[{','.join(options['extras'])}]" if options.get("extras") else ""
            marker = f"; {options['markers']}" if "markers" in options else ""
            specifiers = ",".join(poetry_specifier(part.strip()) for part in options["version"].split(","))
            lines.append(f"{name}{extras}{specifiers}{marker}")
    return lines


def poetry_specifier(text: str) -> str:
    if text == "*":
        return ""
    found = re.fullmatch(r"([\^~])\s*((\d+(?:\.\d+)*).*)", text)
    if not found:
        return f"=={text}" if text[:1].isdigit() else text
    numbers = [int(number) for number in found[3].split(".")]
    last = len(numbers) - 1
    fixed = min(1, last) if found[1] == "~" else next((at for at, number in enumerate(numbers) if number), last)
    return f">={found[2]},<{'.'.join(map(str, [*numbers[:fixed], numbers[fixed] + 1]))}"
