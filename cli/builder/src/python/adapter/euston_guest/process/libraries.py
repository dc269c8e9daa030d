"""The packages in the snapshot. Each stays out of `sys.modules` until the project imports it.

Only then is it known whether the build's import is valid: the project may have set a variable that the package
reads, or have a module of the same name. If it is not, the package is imported from its files.
"""

import logging
import os
import sys
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

from ..inputs.files import state_of
from ..rewind import forget

STANDARD_LIBRARY = "/python"
# CPython imports these before it runs a program, so no file hides them.
NEVER_HIDDEN = {*sys.builtin_module_names, *"__main__ abc codecs encodings genericpath importlib io os posixpath runpy site stat zipimport".split()}


@dataclass
class Library:
    """A top-level package, and what its import has used."""

    modules: dict[str, ModuleType] = field(default_factory=dict)
    imports: set[str] = field(default_factory=set)
    variables: dict[str, str | None] = field(default_factory=dict)
    files: dict[tuple[str, bool], object] = field(default_factory=dict)
    loggers: list[logging.Logger] = field(default_factory=list)

    def is_valid(self) -> bool:
        has_variables = all(os.environ.get(name) == value for name, value in self.variables.items())
        return has_variables and all(state_of(*file) == state for file, state in self.files.items())


class Libraries:
    """A finder and loader for `sys.meta_path`."""

    def __init__(self) -> None:
        self.waiting: dict[str, Library] = {}
        self.discarded: set[str] = set()

    def closure(self, name: str) -> set[str]:
        found, pending = set(), [name]
        while pending:
            if (name := pending.pop()) not in found:
                found.add(name)
                pending += self.waiting[name].imports if name in self.waiting else ()
        return found

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        if name not in self.waiting:
            return None
        names = self.closure(name)
        before = sys.path[: sys.path.index(STANDARD_LIBRARY)] if STANDARD_LIBRARY in sys.path else []
        needed = names & self.waiting.keys()
        is_replaced = names & self.discarded or any(one in sys.modules for one in needed) or modules_in(before, needed)
        if is_replaced or not all(self.waiting[one].is_valid() for one in needed):
            self.discarded.add(name)
            del self.waiting[name]
            return None
        # `importlib.util.find_spec` returns this to callers that look for the package's files.
        own = self.waiting[name].modules[name].__spec__
        spec = ModuleSpec(name, Loader(self, own and own.loader), origin=own and own.origin)  # type: ignore[arg-type]
        spec.submodule_search_locations = getattr(self.waiting[name].modules[name], "__path__", None)
        return spec

    def reveal(self, name: str) -> None:
        for one in self.closure(name) & self.waiting.keys():
            library = self.waiting.pop(one)
            sys.modules.update(library.modules)
            # `dictConfig` disables the loggers that exist, and these would not have.
            for logger in library.loggers:
                logger.disabled = False


class Loader:
    def __init__(self, libraries: Libraries, original: object) -> None:
        self.libraries, self.original = libraries, original

    def create_module(self, spec: ModuleSpec) -> None:
        """The import returns whatever `exec_module` leaves in `sys.modules`."""

    def exec_module(self, module: ModuleType) -> None:
        self.libraries.reveal(module.__name__)
        # For callers that keep the placeholder, such as `importlib.util.LazyLoader`.
        vars(module).update(vars(sys.modules[module.__name__]))

    def __getattr__(self, name: str) -> object:
        return getattr(self.original, name)


def modules_in(directories: Iterable[str], names: Container[str]) -> set[str]:
    found = set()
    for directory in dict.fromkeys(map(os.path.abspath, directories)):
        try:
            candidates = {name.removesuffix(".py") for name in os.listdir(directory)}
        except OSError:
            continue
        found |= {name for name in candidates if name in names and (spec := PathFinder.find_spec(name, [directory])) and spec.origin}
    return found


def unload_hidden(directories: list[str]) -> None:
    """A module of the project takes precedence over one of the standard library."""
    if hidden := modules_in(directories, sys.modules) - NEVER_HIDDEN:
        forget([name for name in sys.modules if name.partition(".")[0] in hidden])
