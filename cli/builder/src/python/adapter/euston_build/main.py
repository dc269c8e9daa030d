"""The command line."""

from __future__ import annotations

import os
from pathlib import Path

from .project import parse_entry
from .system import BuildError, limit_commands, say
from .toolchain import Toolchain

CHECK_SECONDS_MAX = 120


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
    is_export = arguments[:1] == ["--wheels"]
    if len(arguments) < 2 if is_export else len(arguments) != 1:
        raise BuildError("expected a directory after --wheels" if is_export else "expected one argument, such as src/app.py:app")
    entry = None if arguments[0] in ("--fetch", "--check", "--wheels") else parse_entry(arguments[0], Path())
    mode = os.environ.get("EUSTON_MODE", "handler")
    if mode not in ("handler", "process"):
        raise BuildError(f"EUSTON_MODE is {mode!r}; expected handler or process")
    if arguments[0] == "--check":
        limit_commands(CHECK_SECONDS_MAX)
    toolchain = Toolchain()
    # These modules need the toolchain's libraries.
    from . import check, export, image, process

    if entry:
        (process if mode == "process" else image).build(toolchain, entry)
    elif is_export:
        export.write_wheels(toolchain, Path(arguments[1]), arguments[2:])
    elif arguments[0] == "--check":
        check.report(toolchain)
    elif mode == "process":
        process.snapshot(toolchain, process.fetch(toolchain)[1])
    else:
        image.fetch(toolchain)
