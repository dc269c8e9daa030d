"""The command line."""

from __future__ import annotations

from pathlib import Path

from .project import parse_entry
from .system import BuildError, say
from .toolchain import Toolchain


def main(arguments: list[str]) -> int:
    try:
        if len(arguments) != 1:
            raise BuildError("expected one argument, such as src/app.py:app")
        entry = None if arguments[0] == "--fetch" else parse_entry(arguments[0], Path())
        toolchain = Toolchain()
        # This module needs the toolchain's libraries.
        from . import image

        if entry:
            image.build(toolchain, entry)
        else:
            image.fetch(toolchain)
    except (BuildError, OSError) as error:
        say(f"error: {error}")
        return 1
    except KeyboardInterrupt:
        return 130
    return 0
