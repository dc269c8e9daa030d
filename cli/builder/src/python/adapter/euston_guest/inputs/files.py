"""The files that top-level code reads or looks for. A container may have others, such as those of a mounted Secret."""

import builtins
import contextlib
import io
import os
import sys
import zlib
from collections.abc import Iterator, Sequence
from typing import Any

from .. import installed, phase
from ..survey import caller, importing_package
from .spy import spy_on

# The packages, the adapter, the SDK and the standard library.
READ_ONLY = ("/1/", "/2/", "/3/", "/python/")
# Each sandbox compares the other files, and these are many and hold no settings.
IGNORED_ENDINGS = (".html", ".mo", "/mime.types")
COMPARED_BYTES_MAX = 65_536


class Files:
    def __init__(self, added: list[str]) -> None:
        self.added = tuple(f"{path}/" for path in added)
        # For each path, whether its content was read.
        self.used: dict[str, bool] = {}
        self.states: dict[str, object] = {}
        self.obstacles: list[str] = []

    @contextlib.contextmanager
    def watch(self) -> Iterator[None]:
        lookups: list[tuple[object, str]] = [(os, name) for name in ("stat", "lstat", "access", "listdir", "scandir", "open")]
        sys.meta_path.append(self)
        try:
            with spy_on(lookups, self.note_lookup), spy_on([(builtins, "open"), (io, "open")], self.note_open):
                yield
        finally:
            sys.meta_path.remove(self)
            self.states = {path: state_of(path, is_read) for path, is_read in self.used.items()}

    def differences(self) -> list[str]:
        return [path for path, is_read in self.used.items() if state_of(path, is_read) != self.states[path]]

    def note(self, given: Any, is_read: bool) -> None:
        if not isinstance(given, (str, bytes, os.PathLike)):
            return
        path = os.path.abspath(os.fsdecode(given))
        if f"{path}/".startswith(self.added):
            self.obstacles.append(f"{caller()} uses {path}")
        elif path not in ("/", "/tmp") and not f"{path}/".startswith(READ_ONLY) and not path.endswith(IGNORED_ENDINGS):
            self.used[path] = is_read or self.used.get(path, False)

    def note_lookup(self, path: Any = ".", *_args: Any, **_options: Any) -> None:
        self.note(path, is_read=False)

    def note_open(self, file: Any, mode: str = "r", *_args: Any, **_options: Any) -> None:
        # The image would keep what it writes, even for a sandbox that imports the project again.
        if set(mode) & set("wax+") and not isinstance(file, int):
            self.obstacles.append(f"{caller()} writes {file}")
        self.note(file, is_read=True)

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> None:
        """As the last finder, this sees the optional modules that are absent, such as `local_settings`."""
        for directory in () if importing_package() else path or sys.path:
            if f"{directory}/".startswith(phase.PROJECT):
                self.note(f"{directory}/{name.rpartition('.')[2]}.py", is_read=False)

    def find_distributions(self, context: Any = None) -> tuple[()]:
        """As the last finder, this sees the searches for metadata that an installed project could answer."""
        self.note(installed.SITE if getattr(context, "name", None) else installed.PLUGINS, is_read=False)
        return ()


def state_of(path: str, is_read: bool) -> object:
    if not (is_read and os.path.isfile(path)):
        return os.path.exists(path)
    try:
        with open(path, "rb") as file:
            return os.path.getsize(path), zlib.crc32(file.read(COMPARED_BYTES_MAX))
    except OSError as error:
        return error.strerror
