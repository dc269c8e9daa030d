"""Resolves requirements with uv for CPython on WASI, whatever the host runs."""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import tomli
from packaging.markers import Marker
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from . import choices
from .mirror import project_configures_uv, without_credentials
from .native import recipes, wheels
from .project import with_included
from .system import BuildError, HashError, PackageError, cached, failure, say, warn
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

# Environments like a sandbox. They include Linux, because uv requires a wheel for one of them if a package has no source.
SANDBOX = (
    f"python_version == '{PYTHON}' and implementation_name == 'cpython' and platform_python_implementation == 'CPython'"
    " and os_name == 'posix' and sys_platform != 'win32' and sys_platform != 'darwin'"
)
OTHER_ENVIRONMENTS = f"""
  If only another system or a later Python has this conflict, exclude it under [tool.uv] in pyproject.toml, as with:
  environments = ["python_version <= '{PYTHON}'"]"""

STATE = Path(".euston", "python-state")
# The name of each file that `list_option` writes.
LIST = "euston-list.txt"
UV_LISTS = {"--overrides": "UV_OVERRIDE", "--build-constraints": "UV_BUILD_CONSTRAINT"}
UNBUILT = re.compile(r"Failed to (?:download and )?build\s+`([\w.-]+)")


@dataclass(frozen=True)
class Package:
    name: str
    version: str
    # Its entry in pylock.toml (PEP 751).
    entry: dict[str, Any]
    # Whether the project's lock names its files.
    is_frozen: bool = False

    @property
    def listed_by(self) -> str:
        """The source of its files' hashes."""
        return "uv.lock" if self.is_frozen else "the package index"

    def hash_error(self, details: Sequence[str]) -> HashError:
        lines = [f"a file of {self.name} {self.version} does not have the hash that {self.listed_by} lists:", *details]
        lines.append("The file or its hash has changed, so check the package index or its mirror" + (", and the history of uv.lock." if self.is_frozen else "."))
        if self.is_frozen:
            lines.append(f"If you trust the new file, run `uv lock --upgrade-package {self.name}=={self.version}`")
        return HashError("\n  ".join(lines))


@dataclass(frozen=True)
class Request:
    """The inputs of one resolution."""

    files: list[Path] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)
    # Other files that affect the result.
    also_reads: list[Path] = field(default_factory=list)
    pins: list[str] = field(default_factory=list)
    excludes: list[str] = field(default_factory=list)
    overrides: list[str] = field(default_factory=list)
    # The text of a pylock.toml, whose versions stay unless they conflict.
    preferred: str = ""
    options: list[str] = field(default_factory=list)
    markers: dict[str, str] = field(default_factory=lambda: MARKERS)

    @property
    def is_empty(self) -> bool:
        return not (self.files or self.lines or self.options)


def read_toml(path: Path) -> dict[str, Any]:
    if not path.is_file():
        return {}
    try:
        return tomli.loads(path.read_text(encoding="utf-8"))
    except ValueError as error:
        raise BuildError(f"cannot read {path}: {error}") from None


def supported(toolchain: Toolchain, state: Path, packages: dict[str, Package]) -> list[Package]:
    """Applies recipes/versions.toml."""
    rules = recipes.read("versions")
    supplied = [path.name for path in wheels.supplied()]
    before = {name: one.version for name, one in packages.items() if one.version and not any(wheels.fits(file, name, one.version) for file in supplied)}

    def add(name: str, specifier: str) -> dict[str, Package]:
        return compile_lock(toolchain, state / f"pylock.{name}.toml", plain_request([name + specifier], exempt=name))

    for rule in rules["raise"]:
        for name in rule["packages"]:
            if name in before and SpecifierSet(rule["from"]).contains(before[name], prereleases=True):
                added = add(name, rule["to"])
                packages = added | packages | {one: added[one] for one in added if one == name or one in rule.get("with", ())}
                warn(f"{name} {before[name]} is too old for Python {PYTHON} on WASI, so the image has {added[name].version}; require that version or a later one")
    for name, rule in rules["companions"].items():
        if name in packages:
            added = {} if rule["adds"] in choices.read().omit else add(rule["adds"], f"=={packages[name].version}")
            packages = {one: package for one, package in packages.items() if one != rule["removes"]} | added
    return list(packages.values())


def location(file: dict[str, str], state: Path) -> str:
    """The URL of a file of the lock."""
    return file.get("url") or (state / file["path"]).resolve().as_uri()


def is_current(output: Path, inputs: list[object]) -> bool:
    stamp = output.with_suffix(".sha256")
    if output.is_file() and stamp.is_file() and stamp.read_text() == digest(inputs):
        return True
    output.parent.mkdir(parents=True, exist_ok=True)
    stamp.unlink(missing_ok=True)
    return False


def mark_current(output: Path, inputs: list[object]) -> None:
    output.with_suffix(".sha256").write_text(digest(inputs))


def digest(inputs: list[object]) -> str:
    return hashlib.sha256(json.dumps(inputs, default=str).encode()).hexdigest()


def list_option(option: str, lines: Sequence[str]) -> list[str | Path]:
    """The arguments that give uv a file with these lines. They replace its variable for the option, so they repeat its files."""
    if not lines:
        return []
    text = "".join(f"{line}\n" for line in lines)
    file = cached(f"lists/{digest([text])[:20]}", lambda target: write_text(target / LIST, text)) / LIST
    files: list[str | Path] = [file, *os.environ.get(UV_LISTS.get(option, ""), "").split()]
    return [word for one in files for word in (option, one) if word]


def write_text(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")


def build_constraints(option: str = "--build-constraints") -> list[str | Path]:
    return list_option(option, choices.read().build_constraints)


def compile_command(toolchain: Toolchain, request: Request) -> tuple[list[str | Path], list[object]]:
    """Returns the arguments of `uv pip`, and all that their result depends on."""
    command: list[str | Path] = ["compile", *request.files, *wheels.find_links(), *request.options, *build_constraints()]
    for option, lines in (("--excludes", request.excludes), ("--constraints", request.pins), ("--overrides", request.overrides), ("", request.lines)):
        command += list_option(option, lines)
    # uv knows no WASI. It resolves for all platforms, and `select` evaluates the markers.
    command += ["--universal", "--python-version", PYTHON]
    texts = [path.read_bytes().hex() for file in [*request.files, *request.also_reads] for path in with_included(file, set())]
    # The lock has the URLs of the index that resolved it. A password may change without them.
    indexes = [without_credentials(toolchain.mirror.settings.get(key, "")) for key in ("index-url", "extra-index-url")]
    return command, [toolchain.id, indexes, texts, asdict(request), choices.read().override, wheels.supplied()]


def solve(uv: Callable[[list[str | Path]], subprocess.CompletedProcess[str]], command: list[str | Path]) -> subprocess.CompletedProcess[str]:
    """Runs a resolution. After a conflict it resolves only for SANDBOX, because pins from one machine may not suit Windows or a later Python."""
    result = uv(command)
    # uv takes that limit only from a project's settings, and reads those of one project.
    if result.returncode == 0 or "No solution found" not in result.stderr or project_configures_uv():
        return result
    text = f'[tool.uv]\nenvironments = ["{SANDBOX}"]\n'
    limit = cached(f"limits/{digest([text])[:20]}", lambda target: write_text(target / "pyproject.toml", text))
    # uv would look for a group without a path in that directory.
    return uv([*(re.sub("^--group=", "--group=pyproject.toml:", str(word)) for word in command), "--project", limit])


def compile_lock(toolchain: Toolchain, lock: Path, request: Request) -> dict[str, Package]:
    """Keeps the versions of the previous result for as long as the request allows them."""
    command, inputs = compile_command(toolchain, request)
    if not is_current(lock, inputs):
        say(f"Resolving {request.lines[0] if len(request.lines) == 1 and not request.also_reads else 'the dependencies'}")
        if request.preferred:
            write_text(lock, request.preferred)
        result = solve(toolchain.uv, [*command, "--output-file", lock])
        if result.returncode != 0:
            error = failure(f"cannot resolve the dependencies for Python {PYTHON}", result)
            raise PackageError(str(error) + OTHER_ENVIRONMENTS * ("for split" in result.stderr and project_configures_uv()), UNBUILT.findall(result.stderr)[:1])
        mark_current(lock, inputs)
    return select(read_toml(lock), request.markers)


def plain_request(lines: list[str], exempt: str = "") -> Request:
    """A request with the choices of euston.toml, except for the override of `exempt`."""
    chosen = choices.read()
    return Request(lines=lines, excludes=[*LEFT_OUT, *chosen.omit], overrides=[line for line in chosen.override if choices.name_of(line) != exempt])


def select(lock: dict[str, Any], markers: dict[str, str] = MARKERS) -> dict[str, Package]:
    """The packages of a lock file that apply to WASI."""
    entries = [one for one in lock.get("packages", []) if "marker" not in one or Marker(one["marker"]).evaluate(markers)]
    packages = [Package(canonicalize_name(one["name"]), one.get("version", ""), one) for one in entries]
    return {package.name: package for package in packages}
