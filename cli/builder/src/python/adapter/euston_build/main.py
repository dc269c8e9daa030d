"""The command line."""

from __future__ import annotations

import os
from pathlib import Path

from . import listing
from .project import parse_entry
from .system import BuildError, limit_commands, say
from .toolchain import Toolchain

CHECK_SECONDS_MAX = 120
OPTIONS = ("--prepare", "--fetch", "--check", "--wheels")


def main(arguments: list[str]) -> int:
    try:
        dispatch(arguments)
    except (BuildError, OSError) as error:
        say(f"error: {error}")
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


def dispatch(arguments: list[str]) -> None:
    option, operands = (arguments[0], arguments[1:]) if arguments[:1] and arguments[0] in OPTIONS else ("", arguments)
    if option == "--wheels" and not operands:
        raise BuildError("expected a directory after --wheels")
    has_entry = option in ("", "--prepare")
    if option != "--wheels" and len(operands) != has_entry:
        raise BuildError("expected one argument, such as src/app.py:app" if has_entry else f"expected no argument after {option}")
    entry = parse_entry(operands[0], Path()) if has_entry else None
    mode = os.environ.get("EUSTON_MODE", "handler")
    if mode not in ("handler", "process"):
        raise BuildError(f"EUSTON_MODE is {mode!r}; expected handler or process")
    files = None if option else listing.read()
    if option == "--check":
        limit_commands(CHECK_SECONDS_MAX)
    toolchain = Toolchain()
    # These modules need the toolchain's libraries.
    from . import check, export, image, installation, process

    if option == "--prepare":
        installation.prepare(toolchain)
    elif entry and files:
        installation.check_prepared()
        (process if mode == "process" else image).build(toolchain, entry, files)
    elif option == "--wheels":
        export.write_wheels(toolchain, Path(operands[0]), operands[1:])
    elif option == "--check":
        check.report(toolchain)
    elif mode == "process":
        process.snapshot(toolchain, process.fetch(toolchain)[1])
    else:
        image.fetch(toolchain)
