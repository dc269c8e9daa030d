"""The `cc` and `c++` that a package's own build calls. It replaces the options for the build machine with those for WASI.

backend.py runs it as a program: python -m euston_build.native.driver WORK HEADERS ARGUMENT...
"""

from __future__ import annotations

import os
import re
import sys
from dataclasses import dataclass, field
from pathlib import Path

from ..system import BuildError, run, say
from . import c, tools

WITH_VALUE = ("-o", "-I", "-isystem", "-iquote", "-include", "-D", "-U", "-L", "-l", "-arch", "-isysroot", "-framework", "-Xlinker", "-B", "-x", "-MF", "-MQ", "-MT")
# The options that change what the code means. The others tune it for the build machine, or add warnings.
PORTABLE = re.compile(r"-std=.*|-O[01s]|-f(no-)?(wrapv|strict-aliasing|strict-overflow|rtti|exceptions|(un)?signed-char|fp-contract=.*|visibility.*)")
# The guest has these libraries, or their functions are in its libc.
PROVIDED = {"c", "m", "dl", "rt", "pthread", "util", "atomic", "stdc++", "c++"}


@dataclass
class Call:
    flags: list[str] = field(default_factory=list)
    inputs: list[Path] = field(default_factory=list)
    output: Path | None = None
    directories: list[Path] = field(default_factory=list)
    libraries: list[str] = field(default_factory=list)
    # The linker's options for symbols that other modules use.
    exports: list[str] = field(default_factory=list)


def parse(arguments: list[str], work: Path) -> Call:
    """Headers and libraries outside `work` are those of the build machine."""
    call, words = Call(), iter(arguments)
    for word in words:
        option = next((option for option in WITH_VALUE if word.startswith(option)), "")
        value = (word[len(option) :] or next(words, "")) if option else ""
        if option == "-o":
            call.output = Path(value)
        elif option in ("-I", "-isystem", "-iquote", "-L"):
            if not Path(os.path.realpath(value)).is_relative_to(work):
                continue
            if option == "-L":
                call.directories.append(Path(value))
            else:
                call.flags += [option, value]
        elif option == "-l":
            call.libraries += [] if value in PROVIDED else [value]
        elif option in ("-D", "-U", "-include"):
            call.flags += [option, value]
        elif PORTABLE.fullmatch(word):
            call.flags.append(word)
        elif word.startswith("-Wl,--export-if-defined="):
            call.exports.append(word.removeprefix("-Wl,"))
        elif not word.startswith("-"):
            call.inputs.append(Path(word))
    return call


def archive(name: str, directories: list[Path]) -> Path:
    for directory in directories:
        if (path := directory / f"lib{name}.a").is_file():
            return path
    raise BuildError(f"the package needs the library {name}, and does not contain its source")


def link(call: Call, options: c.Options, is_shared: bool) -> None:
    output, libraries = call.output or Path("a.out"), [archive(name, call.directories) for name in call.libraries]
    files = [output.with_name(f"{file.name}.o") if file.suffix in (".c", *c.CXX_SUFFIXES) else file for file in call.inputs]
    for source, file in zip(call.inputs, files):
        if source != file:
            c.compile_file(source, options, Path(), file)
    if is_shared:
        exports = [f"--export-if-defined=PyInit_{output.name.partition('.')[0]}", *call.exports]
        run(f"cannot link {output.name}", [tools.directory() / "ld", *tools.LINK, *exports, *files, *libraries, c.exceptions(), tools.builtins(), "-o", output])
    else:
        # A build links a program to learn whether libc has a function. Zig compiles its own copy of wasi-libc for that.
        command: list[str | Path] = [tools.directory() / "ziglang" / "zig", "cc", "-target", "wasm32-wasi", "-s"]
        run(f"cannot link {output.name}", [*command, *files, *libraries, "-o", output], tools.zig_caches())


def carry_out(arguments: list[str], work: Path, headers: str) -> None:
    call = parse(arguments, work)
    options = c.Options([*call.flags, f"-I{headers}", "-fwrapv"], has_setjmp=False, casts_functions=True)
    if not call.inputs:
        # The build asks which compiler or linker this is.
        command: list[str | Path] = [tools.directory() / "ld", "--version"] if "-Wl,--version" in arguments else [tools.directory() / "cc", *arguments]
        print(run("the compiler failed", command), end="")
    elif "-E" in arguments:
        flags = [*options.flags, *c.language_flags(call.inputs[0]), *(word for word in arguments if word in ("-E", "-P", "-dM"))]
        print(run("the preprocessor failed", [tools.directory() / "cc", *flags, *call.inputs, "-o", call.output or "-"]), end="")
    elif "-c" in arguments:
        for file in call.inputs:
            c.compile_file(file, options, Path(), call.output or Path(f"{file.stem}.o"))
    else:
        link(call, options, "-shared" in arguments)


if __name__ == "__main__":
    try:
        carry_out(sys.argv[3:], Path(sys.argv[1]), sys.argv[2])
    except BuildError as error:
        say(f"error: {error}")
        sys.exit(1)
