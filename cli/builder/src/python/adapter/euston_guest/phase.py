"""Tells the build from a sandbox. The build imports the application, but cannot call the host."""

import os
import sys
import zlib

is_build = True
# Why the project cannot be imported during the build.
obstacles: list[str] = []
warnings: list[str] = []

PROJECT = "/0/"


class NeedsSandbox(BaseException):
    """Ends the build's import of the project. It passes handlers for Exception, which might retry."""


def project_line() -> str:
    """The innermost caller in the project's files."""
    frame = sys._getframe()
    while not frame.f_code.co_filename.startswith(PROJECT):
        if frame.f_back is None:
            return "a package"
        frame = frame.f_back
    return f"{frame.f_code.co_filename.removeprefix(PROJECT)}:{frame.f_lineno}"


def require_sandbox(action: str) -> None:
    """Call this before the host. `action` completes a sentence, as in "opens the database"."""
    if is_build:
        obstacles.append(f"{project_line()} {action}")
        raise NeedsSandbox


def warn(message: str) -> None:
    """Warns in the build's output, or once in a container's log."""
    if is_build:
        if message not in warnings:
            warnings.append(message)
        return
    try:
        os.mkdir(f"/tmp/.euston-warning-{zlib.crc32(message.encode()):08x}")
    except FileExistsError:
        return
    except OSError:
        pass
    print(f"warning: {message}", file=sys.stderr)
