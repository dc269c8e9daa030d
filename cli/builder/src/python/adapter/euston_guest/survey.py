"""Watches what the application's top-level code does that a snapshot cannot keep."""

import contextlib
import gc
import io
import socket
import sys
import traceback
from collections.abc import Iterator
from typing import Any

from . import phase


def importing_package() -> str | None:
    """The package whose top-level code is running. None for the project's."""
    frame: Any = sys._getframe()
    while frame and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    is_package = frame and frame.f_code.co_filename.startswith(("/1/", "/python/", "<frozen"))
    return frame.f_globals.get("__name__", "").partition(".")[0] if is_package else None


def caller() -> str:
    package = importing_package()
    return f"the package {package}" if package else phase.project_line()


def is_called_by(module: str, function: str) -> bool:
    frames = traceback.walk_stack(sys._getframe())
    return any(frame.f_code.co_name == function and frame.f_globals.get("__name__") == module for frame, _ in frames)


def guard_sockets() -> None:
    """libc keeps a handle from its first use of the network, and that handle is invalid in a sandbox."""

    def refuse(*_args: Any, **_options: Any) -> None:
        if importing_package():
            raise OSError("the build has no network")
        phase.require_sandbox("uses the network")

    def guard(original: Any) -> Any:
        return lambda *args, **options: (refuse if phase.is_build else original)(*args, **options)

    for owner, name in [(socket.socket, "__init__"), (socket, "getaddrinfo"), (socket, "gethostbyname")]:
        if hasattr(owner, name):
            setattr(owner, name, guard(getattr(owner, name)))


@contextlib.contextmanager
def capture_output() -> Iterator[list[str]]:
    """componentize-py fails after 10 kB of output. Loggers keep the streams, so these stay the same objects."""
    parts: list[str] = []

    def write(text: str) -> int:
        # click tells text from binary streams by this error.
        if not isinstance(text, str):
            raise TypeError("write() argument must be str")
        parts.append(text)
        return len(text)

    streams: list[Any] = [sys.stdout, sys.stderr]
    for stream in streams:
        stream.write = write
    try:
        yield parts
    finally:
        for stream in streams:
            del stream.write


def open_files() -> list[str]:
    gc.collect()
    files = [one for one in gc.get_objects() if type(one) is io.FileIO and not one.closed and one.fileno() > 2]
    return [str(file.name).removeprefix(phase.PROJECT) for file in files]
