"""Compiles C and C++ for WASI."""

from __future__ import annotations

import hashlib
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from ..system import ADAPTER, cached, run
from . import setjmp, signatures, tools
from .progress import Progress

CXX_SUFFIXES = (".cc", ".cpp", ".cxx", ".c++", ".C")
EXCEPTIONS = ADAPTER / "recipes" / "support" / "c++" / "exceptions.c"


@dataclass(frozen=True)
class Options:
    flags: list[str]
    has_setjmp: bool
    casts_functions: bool


def language_flags(file: Path) -> list[str]:
    return tools.cxx_flags() if file.suffix in CXX_SUFFIXES else []


def compile_file(file: Path, options: Options, source: Path, target: Path) -> None:
    # Warnings would push an error out of the report.
    what, cc, flags = f"cannot compile {file}", [str(tools.directory() / "cc"), "-w"], [*options.flags, *language_flags(file)]
    if options.casts_functions and re.search(rb"PyMethodDef|PyGetSetDef", (source / file).read_bytes()):
        module = run(what, [*cc, *flags, *(setjmp.FLAGS if options.has_setjmp else []), "-S", "-emit-llvm", file, "-o", "-"], cwd=source)
        file, flags = target.with_suffix(".ll"), ["-Xclang", "-disable-llvm-passes"]
        file.write_text(signatures.correct(module))
    if options.has_setjmp:
        assembly = run(what, [*cc, *flags, *setjmp.FLAGS, "-S", file, "-o", "-"], cwd=source)
        file, flags = target.with_suffix(".s"), ["-Wa,--no-type-check"]
        file.write_text(setjmp.instrument(assembly))
    run(what, [*cc, *flags, "-c", file, "-o", target], cwd=source)


def exceptions() -> Path:
    """The library with the functions that a `throw` calls."""

    def fill(target: Path) -> None:
        run("cannot compile exceptions.c", [tools.directory() / "cc", "-w", "-c", EXCEPTIONS, "-o", "exceptions.o"], cwd=target)
        run("cannot write the library", [tools.directory() / "ar", "qcs", "libexceptions.a", "exceptions.o"], cwd=target)

    return cached(f"libraries/exceptions-{hashlib.sha256(EXCEPTIONS.read_bytes()).hexdigest()[:12]}", fill) / "libexceptions.a"


def compile_all(files: list[Path], options: Options, source: Path, output: Path, progress: Progress) -> list[Path]:
    """Returns the object files, which are in `output`."""
    output.mkdir(exist_ok=True)

    def compile_one(index: int) -> Path:
        # With relative names, the result does not contain the temporary directory.
        file = files[index].relative_to(source)
        progress.step = f"file {index + 1} of {len(files)}"
        target = output / f"{file.as_posix().replace('/', '-')}.o"
        compile_file(file, options, source, target)
        return target

    with ThreadPoolExecutor(tools.JOBS) as pool:
        objects = list(pool.map(compile_one, range(len(files))))
    if options.has_setjmp:
        runtime = output / "setjmp.c"
        runtime.write_text(setjmp.runtime([path.with_suffix(".s").read_text() for path in objects]))
        objects.append(runtime.with_suffix(".o"))
        run("cannot compile setjmp", [tools.directory() / "cc", "-c", runtime, "-o", objects[-1]])
    return objects
