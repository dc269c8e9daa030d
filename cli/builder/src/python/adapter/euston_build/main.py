"""The command line."""

from __future__ import annotations

import os
from pathlib import Path

from .project import parse_entry
from .system import BuildError, say
from .toolchain import Toolchain


def main(arguments: list[str]) -> int:
    try:
        if len(arguments) != 1:
            raise BuildError("expected one argument, such as src/app.py:app")
        entry = None if arguments[0] == "--fetch" else parse_entry(arguments[0], Path())
        mode = os.environ.get("EUSTON_MODE", "handler")
        if mode not in ("handler", "process"):
            raise BuildError(f"EUSTON_MODE is {mode!r}; expected handler or process")
        toolchain = Toolchain()
        # These modules need the toolchain's libraries.
        from . import image, process

        if entry:
            (process if mode == "process" else image).build(toolchain, entry)
        elif mode == "process":
            process.snapshot(toolchain, process.fetch(toolchain)[1])
        else:
            image.fetch(toolchain)
    except (BuildError, OSError) as error:
        say(f"error: {error}")
        return 1
    except KeyboardInterrupt:
        return 130
    return 0
