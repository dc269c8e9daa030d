"""Installs the project as an editable package, as `uv sync` does. That runs its build hooks.

The result is small and refers to the project's files, so the image has it beside them, and not among the packages.
"""

from __future__ import annotations

import configparser
import json
import os
import re
import shutil
from pathlib import Path

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from . import choices, manifest
from .manifest import Manifest
from .native import wheels
from .packages import EXTENSION
from .requirements import STATE, build_constraints, digest
from .system import BuildError, attempt, failure, remove, say, warn
from .toolchain import PYTHON, Toolchain

SITE = STATE / "installed"
STAMP = STATE / "installed.json"
# See euston_guest/installed.py.
GUEST_PROJECT, GUEST_SITE, PLUGINS = "/0", Path(".euston", "installed"), "has-plugins"
COMMAND_GROUPS = {"console_scripts", "gui_scripts"}
# Without the settings that `runs_own_code` looks for, these backends run none of the project's code.
DECLARATIVE = {"uv_build", "hatchling.build", "flit_core.buildapi", "poetry.core.masonry.api", "pdm.backend", "setuptools.build_meta"}
HOOK_SETTING = re.compile(r'"(hooks|cmdclass|backend-path|custom-hook|force-include)"')

# For each path, its size and the time of its last change.
Files = dict[str, tuple[int, int]]


def is_wanted(project: Manifest) -> bool:
    chosen = choices.read()
    return chosen.installs_project and project.is_package and project.name not in chosen.omit


def prepare(toolchain: Toolchain) -> None:
    project = manifest.read()
    if not is_wanted(project):
        for path in (SITE, STAMP):
            remove(path)
        return
    before = scan()
    state = json.loads(STAMP.read_text()) if STAMP.is_file() else {}
    if state.get("digest") != identify(toolchain, project, before) or not SITE.is_dir():
        remove(STAMP)
        if problem := install(toolchain, project):
            # The cause may pass, so the next build tries again.
            state = {"warning": problem}
        else:
            after = scan()
            written = [*(path for path in after if after[path] != before.get(path)), *map(str, files())]
            native = ", ".join(sorted(filter(EXTENSION.fullmatch, written)))
            state = {"digest": identify(toolchain, project, after), "warning": native and f"the project's native code is built for this machine, and cannot run: {native}"}
        STAMP.write_text(json.dumps(state))
    if state["warning"]:
        warn(state["warning"])


def check_prepared() -> None:
    if is_wanted(manifest.read()) != STAMP.is_file():
        raise BuildError("the project's installation is not current; run the build with --prepare first, as `euston deploy` does")


def scan() -> Files:
    found = {}
    for directory, children, names in os.walk("."):
        children[:] = [name for name in children if not is_foreign(Path(directory, name))]
        for path in (Path(directory, name) for name in names if not name.startswith(".")):
            if path.is_file():
                status = path.stat()
                found[str(path)] = (status.st_size, status.st_mtime_ns)
    return found


def is_foreign(directory: Path) -> bool:
    return directory.name.startswith(".") or directory.name in ("__pycache__", "node_modules") or (directory / "pyvenv.cfg").exists()


def runs_own_code(project: Manifest) -> bool:
    """Whether the result may depend on any of the project's files."""
    settings = json.dumps([project.table(name) for name in ("build-system", "tool.hatch", "tool.setuptools", "tool.pdm")], default=str)
    has_script = any(map(os.path.isfile, ("setup.py", "setup.cfg", "pdm_build.py"))) or "build" in project.table("tool.poetry")
    is_known = project.table("build-system").get("build-backend") in DECLARATIVE
    return bool(has_script or not is_known or HOOK_SETTING.search(settings) or project.table("project").get("dynamic"))


def identify(toolchain: Toolchain, project: Manifest, found: Files) -> str:
    """Identifies the inputs of an installation. Without hooks, those are the files at the top and the names of the packages."""
    inputs: list[object] = [toolchain.id, Path(__file__).read_text(), Path.cwd(), choices.read().override]
    if not runs_own_code(project):
        top = {path: state for path, state in found.items() if os.sep not in path and not path.endswith((".py", "euston.toml"))}
        return digest([*inputs, sorted(top.items()), sorted(path for path in found if path.endswith("__init__.py") or os.sep not in path)])
    # A dynamic version may come from Git.
    if project.table("project").get("dynamic") or os.path.isfile("setup.py"):
        inputs.append(shutil.which("git") and attempt(["git", "describe", "--tags", "--always", "--long"]).stdout)
    return digest([*inputs, sorted(found.items())])


def python_version(required: str) -> str:
    """uv installs a project only for a version that it allows. The guest has one version, whatever that is."""
    older = [f"3.{minor}" for minor in range(int(PYTHON.partition(".")[2]), 7, -1)]
    try:
        return next(SpecifierSet(required).filter([*older, *re.findall(r"3\.\d+\.\d+", required)]), PYTHON)
    except InvalidSpecifier:
        return PYTHON


def install(toolchain: Toolchain, project: Manifest) -> str:
    """Fills SITE. Returns a warning if the project does not build, but can do without."""
    say(f"Installing {project.name or 'the project'}")
    remove(SITE)
    SITE.mkdir(parents=True)
    command: list[str | Path] = ["install", "--no-deps", "--link-mode", "copy", "--target", SITE, "--editable", "."]
    command += ["--python-version", python_version(project.requires_python), *wheels.find_links(), *build_constraints()]
    result = toolchain.uv(command)
    if result.returncode == 0:
        relocate(SITE, Path.cwd())
        return ""
    remove(SITE)
    line = choices.read().omit_line([project.name]) if project.name else 'install = "dependencies"'
    problem = f"{failure('cannot install the project itself', result)}\n  If it runs without being installed, write under {choices.TABLE}: {line}"
    if project.must_install:
        raise BuildError(problem)
    return problem


def relocate(site: Path, project: Path) -> None:
    """Replaces what refers to this machine or to the time of the build."""
    remove(site / ".lock")
    entry_points = configparser.RawConfigParser(delimiters="=", strict=False)
    entry_points.optionxform = str  # type: ignore[assignment, method-assign]
    for metadata in site.glob("*.dist-info"):
        entry_points.read(metadata / "entry_points.txt", encoding="utf-8")
        for name in ("uv_cache.json", "uv_build.json"):
            remove(metadata / name)
        (metadata / "direct_url.json").write_text(json.dumps({"url": f"file://{GUEST_PROJECT}", "dir_info": {"editable": True}}))
    # The guest finds these commands in the metadata.
    for group in COMMAND_GROUPS.intersection(entry_points.sections()):
        for name in entry_points[group]:
            remove(site / "bin" / name)
    if set(entry_points.sections()) - COMMAND_GROUPS:
        (site / PLUGINS).touch()
    for path in [*site.glob("*.pth"), *site.glob("*editable*.py")]:
        path.write_bytes(path.read_bytes().replace(os.fsencode(project), GUEST_PROJECT.encode()))
    for path in site.glob("bin/*"):
        path.write_bytes(re.sub(rb"\A#!(/bin/sh\n'''exec'.*\n' '''|.*python.*)", b"#!/usr/bin/env python", path.read_bytes()))
    for record in site.glob("*.dist-info/RECORD"):
        names = sorted(str(path.relative_to(site)) for path in site.rglob("*") if path.is_file() and path.name != PLUGINS)
        record.write_text("".join(f'"{name}",,\n' for name in names), encoding="utf-8")


def files() -> list[Path]:
    return sorted(path for path in SITE.rglob("*") if path.is_file())


def copy(project: Path) -> None:
    """Adds the installation to the image's copy of the project."""
    if files():
        shutil.copytree(SITE, project / GUEST_SITE, dirs_exist_ok=True)
