"""Resolves the project's dependencies, and reports what the image does not get."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from packaging.requirements import InvalidRequirement
from packaging.specifiers import SpecifierSet

from . import choices, frozen, graph, manifest, plan, staleness, survey
from .choices import TABLE, Choices
from .graph import Graph
from .manifest import Manifest
from .native import origin, recipes
from .requirements import LEFT_OUT, Package, Request, compile_lock, read_toml, select, supported
from .survey import GREENLET
from .system import BuildError, PackageError, say, warn
from .toolchain import PYTHON, Toolchain

# Native packages, and the packages that work without them.
ACCELERATORS = {
    "aiodns": {"aiohttp"},
    "brotli": {"aiohttp", "httpx", "urllib3", "whitenoise"},
    "hiredis": {"redis"},
    "libvalkey": {"valkey"},
    "pillow-heif": {"willow"},
    "zstandard": {"httpx", "urllib3"},
}
# Applications list these for their clients, and do not import them.
PARSERS = {"hiredis", "libvalkey"}
# An override of these is meant for the builds of source packages, whose requirements uv does not report.
BUILD_TOOLS = set("cython flit-core hatch-vcs hatchling pbr pdm-backend poetry-core setuptools setuptools-scm uv-build wheel".split())
CHANGES_SHOWN_MAX = 5
# It has no source for WASI. Applications usually import it for a page of statistics, so a process gets a module whose use fails.
PSUTIL = "psutil"


@dataclass(frozen=True)
class Resolution:
    packages: list[Package]
    # See `Graph.chains`.
    chains: dict[str, list[str]]
    lacks_psutil: bool = False

    @contextlib.contextmanager
    def explained(self) -> Iterator[None]:
        """Adds to an error what requires its packages, and how to omit them."""
        try:
            yield
        except PackageError as error:
            lines = [f"{graph.describe(self.chains[name])}." for name in error.names if name in self.chains]
            if error.names and "/setuptools/" in str(error):
                lines.append(f'If its build needs an older setuptools, add a limit such as "setuptools<70" to `override` under {TABLE}.')
            if error.names:
                them = "it" if len(error.names) == 1 else "them"
                lines.append(f"If the application runs without {them}, write under {TABLE}: {choices.read().omit_line(error.names)}")
            raise BuildError("\n  ".join([str(error), *lines])) from None


def resolve(toolchain: Toolchain, state: Path) -> Resolution:
    project, chosen = manifest.read(), choices.read()
    check_choices(project, chosen)
    check_lock(project, chosen)
    try:
        with Resolution([], {}).explained():
            packages, request = choose(toolchain, state, project, chosen)
    except BuildError:
        # The difference may be the cause.
        compare(toolchain, state / "compared", project, chosen, None)
        raise
    compare(toolchain, state / "compared", project, chosen, packages)
    if any(package.is_frozen for package in packages.values()):
        packages = frozen.from_mirror(toolchain, state, packages)
        found = graph.parse(frozen.export(toolchain, project.locks[0], state / "locked.txt").read_text(encoding="utf-8"), request.markers)
    else:
        found = survey.run(toolchain, state, request, packages)
    chains = found.chains(request.excludes)
    dropped = [name for name in ACCELERATORS if name in packages and name not in chosen.compile and is_optional(packages[name], found, state)]
    lacks_psutil = PSUTIL in packages and PSUTIL not in chosen.compile and not origin.wasi_wheel(packages[PSUTIL], state)
    if lacks_psutil:
        warn(f"psutil cannot run in a sandbox, so code that uses it fails: {graph.describe(chains.get(PSUTIL, ['the project', PSUTIL]))}")
    unused = {*dropped, *[PSUTIL] * lacks_psutil, *(chains.keys() - found.chains([*request.excludes, *dropped]).keys())}
    result = supported(toolchain, state, {name: package for name, package in packages.items() if name not in unused})
    report_left_out([name for name in chains if (name in LEFT_OUT or name in dropped) and name not in chosen.omit], chains, chosen)
    report_omitted(found, {*request.excludes, *unused, *found.others, *(found.parents.keys() - chains.keys())}, project, chosen)
    report_unmatched({*found.parents, *found.others, *(package.name for package in result)}, project, chosen)
    if absent := sorted(set(chosen.compile) - {package.name for package in result}):
        warn(f"`compile` under {TABLE} names {', '.join(absent)}, which the image does not get")
    return Resolution(result, chains, lacks_psutil)


def choose(toolchain: Toolchain, state: Path, project: Manifest, chosen: Choices) -> tuple[dict[str, Package], Request]:
    request = plan.request(project, chosen)
    if chosen.installs_project and (lock := project.lock) and lock.name == "uv.lock":
        exported = frozen.export(toolchain, lock, state / "pylock.frozen.toml", [name for name in request.excludes if name != project.name])
        table = read_toml(exported)
        packages = select(table, request.markers)
        if SpecifierSet(table.get("requires-python", "")).contains(PYTHON) and not chosen.overridden & packages.keys():
            return {name: replace(package, is_frozen=True) for name, package in packages.items()}, request
        # As `uv lock` would after a change of the project. A preference with an index would not apply to a mirror.
        preferred = re.sub(r"^index = .*\n", "", exported.read_text(encoding="utf-8"), flags=re.MULTILINE)
        request = replace(request, pins=[pin for pin in request.pins if " @ " in pin], preferred=preferred)
    if request.is_empty:
        return {}, request
    return compile_lock(toolchain, state / "pylock.toml", request), request


def is_optional(package: Package, found: Graph, state: Path) -> bool:
    """Whether an accelerator has no WASI wheel, and all that requires it works without it."""
    users = ACCELERATORS[package.name]
    parents = found.parents.get(package.name, set())
    if package.name in PARSERS:
        # The project's own requirement then stands for one of the clients that it has.
        parents = (parents | users) & found.parents.keys()
    return bool(parents) and parents <= users and not origin.wasi_wheel(package, state)


def report_left_out(names: list[str], chains: dict[str, list[str]], chosen: Choices) -> None:
    # A process has the adapter's own module of that name.
    if GREENLET in names and os.environ.get("EUSTON_MODE") != "process":
        warn(
            f"greenlet cannot run in a handler, so code that uses it fails, such as SQLAlchemy's asyncio extension: {graph.describe(chains[GREENLET])}.\n"
            f"  If the application runs without it, write under {TABLE}: {chosen.omit_line([GREENLET])}"
        )
    if others := sorted(set(names) - {GREENLET}):
        say(f"Leaving out servers, accelerators and development tools: {', '.join(others)}")


def report_omitted(found: Graph, absent: set[str], project: Manifest, chosen: Choices) -> None:
    """`omit` exists for required packages, so this is not a warning. The requirements of `absent` packages do not count."""
    for name in chosen.omit:
        users = sorted(user for user in found.parents.get(name, ()) if user == project.name or user not in absent)
        if users and name != project.name:
            say(f"Omitting {name}, which is required by {', '.join(users)}")


def report_unmatched(names: set[str], project: Manifest, chosen: Choices) -> None:
    names = {*names, project.name, *(rule["adds"] for name, rule in recipes.read("versions")["companions"].items() if name in names)}
    build_tools = BUILD_TOOLS | names_of(project.table("build-system").get("requires", []))
    for key, unmatched in (("omit", set(chosen.omit) - names), ("override", chosen.overridden - names - build_tools)):
        if unmatched:
            warn(f"`{key}` under {TABLE} names {', '.join(sorted(unmatched))}, which the project does not require")


def names_of(requirements: list[str]) -> set[str]:
    names = set()
    for requirement in requirements:
        with contextlib.suppress(InvalidRequirement):
            names.add(choices.name_of(requirement))
    return names


def check_choices(project: Manifest, chosen: Choices) -> None:
    if project.name in chosen.overridden:
        raise BuildError(f"`override` under {TABLE} names the project itself; list the project's extras in `extras`")
    if chosen.extras and project.uses_requirements:
        raise BuildError(f"`extras` under {TABLE} does not apply to requirements.txt; add `.[{','.join(chosen.extras)}]` to that file instead")
    if project.extras is not None and (unknown := [name for name in chosen.extras if name not in project.extras]):
        raise BuildError(f"`extras` under {TABLE} names {', '.join(unknown)}, but those of pyproject.toml are: {', '.join(project.extras) or 'none'}")


def check_lock(project: Manifest, chosen: Choices) -> None:
    """Fails if the image would lack a requirement. A build that resolves pyproject.toml again only warns."""
    if not (lock := project.lock) or lock.name != "uv.lock":
        return
    if unmet := staleness.unmet(project, lock, plan.markers(project), {*LEFT_OUT, *chosen.omit}):
        message = f"uv.lock is older than pyproject.toml, and lacks {', '.join(unmet)}; run `uv lock`"
        if chosen.installs_project and SpecifierSet(read_toml(lock).get("requires-python", "")).contains(PYTHON):
            raise BuildError(message)
        warn(message)


def compare(toolchain: Toolchain, state: Path, project: Manifest, chosen: Choices, packages: dict[str, Package] | None) -> None:
    """Warns if `install = "project"` would give another image. `packages` are the present ones, if they resolve."""
    if chosen.installs_project:
        return
    differences = []
    if project.is_package and project.name not in chosen.omit:
        differences.append("the project is not installed, so it has no metadata or commands, and its build hooks do not run")
    if project.lock or project.groups or project.table("tool.uv").get("environments"):
        source = project.lock.name if project.lock else "pyproject.toml"
        with contextlib.suppress(BuildError):
            other = choose(toolchain, state, project, replace(chosen, installs_project=True))[0]
            if packages is None:
                differences.append(f"the packages are not those of {source}")
            elif changes := changes_between(packages, other, project.name):
                more = f", and {len(changes) - CHANGES_SHOWN_MAX} more" if len(changes) > CHANGES_SHOWN_MAX else ""
                differences.append(f"the packages are not those of {source}, which has {', '.join(changes[:CHANGES_SHOWN_MAX])}{more}")
    if differences:
        warn(f'{"; ".join(differences)}.\n  To build as the project\'s own tools do, write under {TABLE}: install = "project"')


def changes_between(present: dict[str, Package], other: dict[str, Package], project: str) -> list[str]:
    def version(package: Package | None) -> str | None:
        if package is None:
            return None
        # A lock has no version for a directory.
        return "" if "directory" in package.entry else str(package.entry.get("vcs", {}).get("commit-id", package.version))

    versions = {name: (version(present.get(name)), version(other.get(name))) for name in sorted({*present, *other} - {project})}
    return [f"no {name}" if new is None else f"{name} {new}".strip() for name, (old, new) in versions.items() if old != new]
