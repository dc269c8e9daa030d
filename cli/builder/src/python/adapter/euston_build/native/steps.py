"""Carries out a recipe: its libraries, edits, commands, compilation and installation, in that order."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path

from ..system import BuildError, cached, run, temporary_directory
from . import c, conda, recipes, rust, sources, tools
from .progress import Progress
from .recipes import Recipe
from .wheels import SUFFIX


def missing_tools(recipe: Recipe) -> str:
    """What the user must install for a package's recipe. Empty if that is nothing."""
    libraries = [recipes.load("libraries", name) for name in recipe.libraries]
    programs = {command[0] for one in (recipe, *libraries) for command in one.commands if "{" not in command[0]}
    missing = [program for program in sorted(programs) if not (conda.locked(program) or shutil.which(program))]
    if not conda.locked("rust") and ((not rust.linker()) if recipe.has_crate else (any(one.crate for one in libraries) and not shutil.which("cargo"))):
        missing.append(f"Rust (see https://rustup.rs, and run `rustup target add {tools.TARGET}`)")
    return ", ".join(missing)


def library(name: str) -> Path:
    """Returns the cache's entry, with include/, lib/ and licenses/."""
    recipe = recipes.load("libraries", name)

    def fill(target: Path) -> None:
        with temporary_directory() as work:
            archive = sources.crate(recipe.crate, recipe.sha256) if recipe.crate else sources.debian(recipe.debian, recipe.sha1, recipe.sha256)
            carry_out(recipe, "", sources.unpack(archive, Path(work)), target, None)

    return cached(f"libraries/{name}-{recipes.identify(recipe)}", fill)


def carry_out(recipe: Recipe, version: str, source: Path, target: Path, headers: Callable[[], Path] | None) -> None:
    """Writes the result to `target`. For a package, `headers` returns the directory with Python.h."""
    libraries = {name: library(name) for name in recipe.libraries}
    values = {"version": version, "support": str(recipes.SUPPORT), **{name: str(path) for name, path in libraries.items()}}
    includes = [f"-I{path}/include" for path in libraries.values()]
    env = {}
    if libraries or recipe.commands or any(unit.sources for unit in recipe.units):
        values |= tools.placeholders()
        # Flags that are meant for the host must not reach a library's own build.
        env = {"PYTHONPATH": str(tools.directory()), **dict.fromkeys(["CFLAGS", "CPPFLAGS", "LDFLAGS", "MAKEFLAGS"], "")}
        if conda.locked("perl"):
            env |= dict.fromkeys(["PERL5LIB", "PERL5OPT"], "")
        if headers:
            values["headers"] = str(headers())
            includes += [f"-I{values['headers']}", "-fwrapv"]
    env |= {name: value.format_map(values) for name, value in recipe.env.items()}

    with Progress(f"{recipe.packages[0]} {version}" if version else recipe.name) as progress:
        for file, pattern, replacement in recipe.edits:
            edit(source, file, pattern, replacement)
        for command in recipe.commands:
            arguments = [part.format_map(values) for part in command]
            progress.step = f"running {Path(arguments[0]).name}"
            run(f"{Path(arguments[0]).name} failed", [conda.program(arguments[0]), *arguments[1:]], env, source)
        objects: dict[str, list[Path]] = {unit.module: [] for unit in recipe.units}
        for index, unit in enumerate(recipe.units):
            output = source.parent.with_name(f"unit-{index}")
            if unit.manifest:
                progress.step = "running cargo"
                objects[unit.module] += rust.compile_crate(source, unit, env, output)
            else:
                files = [path for path in matches(source, unit.sources) if not any(map(path.match, unit.exclude))]
                flags = [*(flag.format_map(values) for flag in unit.flags), *includes]
                objects[unit.module] += c.compile_all(files, c.Options(flags, unit.setjmp, recipe.casts_functions), source, output, progress)
        progress.step = "linking"
        install(recipe, source, target)
        if recipe.packages:
            link(recipe, objects, [archive for path in libraries.values() for archive in sorted(path.glob("lib/*.a"))], target)
        elif objects:
            (target / "lib").mkdir()
            run("cannot write the library", [values["ar"], "qcs", target / "lib" / f"lib{recipe.name}.a", *objects[""]])


def link(recipe: Recipe, objects: dict[str, list[Path]], archives: list[Path], target: Path) -> None:
    """Writes an extension for each module."""
    linker = rust.linker() if recipe.has_crate else [tools.directory() / "ld", tools.builtins()]
    libraries: list[str | Path] = [*archives]
    if recipe.shared_symbols:
        used = {name for files in objects.values() for file in files for name in re.findall(recipe.shared_symbols, file.read_text("latin-1"))}
        libraries += [f"--export-if-defined={name}" for name in sorted(used)]
    for module, files in objects.items():
        output = target / (module.replace(".", "/") + SUFFIX)
        output.parent.mkdir(parents=True, exist_ok=True)
        run(f"cannot link {module}", [*linker, *tools.LINK, f"--export=PyInit_{module.rpartition('.')[2]}", *files, *libraries, "-o", output])
        if recipe.shared_symbols:
            libraries = []


def edit(source: Path, files: str, pattern: str, replacement: str) -> None:
    results = {path: re.subn(pattern, replacement, path.read_text(encoding="utf-8"), flags=re.MULTILINE) for path in matches(source, [files])}
    if not any(count for _, count in results.values()):
        raise BuildError(f"{files} differs from what the recipe expects")
    for path, (text, _) in results.items():
        path.write_text(text, encoding="utf-8")


def matches(source: Path, patterns: list[str]) -> list[Path]:
    found = {pattern: sorted(source.glob(pattern)) for pattern in patterns}
    if missing := [pattern for pattern, paths in found.items() if not paths]:
        raise BuildError(f"the source lacks {', '.join(missing)}, which the recipe expects")
    return [path for paths in found.values() for path in paths]


def install(recipe: Recipe, source: Path, target: Path) -> None:
    for directory, patterns in recipe.install.items():
        (target / directory).mkdir(parents=True, exist_ok=True)
        for path in matches(source, patterns):
            if path.is_dir():
                shutil.copytree(path, target / directory / path.name, ignore=shutil.ignore_patterns("__pycache__", "*.c"))
            else:
                shutil.copy(path, target / directory)
