"""Watches what the application's top-level code does that a snapshot cannot keep."""

import contextlib
import gc
import io
import os
import socket
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from . import phase

# Stands for a value while the build finds out which packages the project imports. It also parses as a number and a flag.
PLACEHOLDER = "1"


@dataclass
class Reads:
    # The configured variables that were read, and the first line that read each.
    configured: dict[str, str] = field(default_factory=dict)
    # Packages whose own top-level code read one.
    packages: set[str] = field(default_factory=set)
    # Other variables that the project asked for.
    others: set[str] = field(default_factory=set)


def importing_package() -> str | None:
    """The package whose top-level code is running. None for the project's."""
    frame: Any = sys._getframe()
    while frame and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    is_package = frame and frame.f_code.co_filename.startswith(("/1/", "/python/", "<frozen"))
    return frame.f_globals["__name__"].partition(".")[0] if is_package else None


@contextlib.contextmanager
def watch_environment(configured: list[str], has_placeholders: bool) -> Iterator[Reads]:
    reads = Reads()
    environ: Any = os.environ
    original = type(environ)

    class Watched(original):  # type: ignore[misc,valid-type]
        def __getitem__(self, name: str) -> Any:
            package = importing_package()
            if name in configured:
                reads.configured.setdefault(name, f"the package {package}" if package else phase.project_line())
                reads.packages.update([package] if package else [])
                if has_placeholders and self.encodekey(name) not in self._data:
                    return PLACEHOLDER
            elif not package and self.encodekey(name) not in self._data:
                reads.others.add(name)
            return super().__getitem__(name)

        def __iter__(self) -> Iterator[str]:
            # As pydantic-settings does, to pick its variables afterwards.
            names = list(super().__iter__())
            if has_placeholders and not importing_package():
                for name in configured:
                    reads.configured.setdefault(name, phase.project_line())
                names += [name for name in configured if name not in names]
            return iter(names)

    environ.__class__ = Watched
    try:
        yield reads
    finally:
        environ.__class__ = original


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
