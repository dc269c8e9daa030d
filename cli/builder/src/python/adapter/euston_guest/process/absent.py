"""The standard modules that WASI lacks, and psutil. Many packages import one and never use it, so only its use fails.

An import directly within `try` still fails, because such code has an alternative.
"""

import dis
import os
import sys
from importlib.machinery import ModuleSpec, PathFinder
from inspect import CO_NEWLOCALS
from types import CodeType, FrameType, ModuleType
from typing import Any, NoReturn

from .. import phase
from ..mounts import PACKAGES
from .libraries import STANDARD_LIBRARY

NAMES = set("bz2 ctypes ctypes.util ctypes.wintypes lzma mmap pty resource syslog termios tty _multiprocessing".split())
# These only describe foreign code, which bindings do at their top level.
DECLARATIONS = {f"ctypes.{name}" for name in "CDLL PyDLL cdll.LoadLibrary util.find_library POINTER CFUNCTYPE PYFUNCTYPE".split()}
# It only translates the failure of its import.
LOCKS = "multiprocessing.synchronize"
IMPORT, HANDLE, EXIT_WITH = (dis.opmap[name] for name in ("IMPORT_NAME", "PUSH_EXC_INFO", "WITH_EXCEPT_START"))
# The build observes `__import__`.
MACHINERY = ("importlib", "importlib._bootstrap", "importlib._bootstrap_external", "euston_guest.inputs.spy")
# These packages manage child processes. They need absent modules before they try to start one.
PROCESS_PACKAGES = ("multiprocessing", "billiard")
NO_PROCESSES = ". There are no child processes, so use threads; for a Celery worker, add `--pool threads` or `--pool solo`"


def remedy(caller: FrameType) -> str:
    return NO_PROCESSES if str(caller.f_globals.get("__name__")).partition(".")[0] in PROCESS_PACKAGES else ""


class AbsentError(ImportError, NotImplementedError):
    """An ImportError, for the code that imports the module which uses the member."""


class Member(type):
    """A class, so that it can appear in annotations, `isinstance`, `except` and lists of base classes."""

    def refuse(cls, caller: FrameType) -> NoReturn:
        raise AbsentError(f"{cls.__name__} is not available in WebAssembly{remedy(caller)}")

    def __getattr__(cls, name: str) -> Any:
        return member(cls.__name__, name)

    def __call__(cls, *_args: object, **_options: object) -> Any:
        return cls.declare(cls.__name__ in DECLARATIONS, "()", sys._getframe(1))

    def __mul__(cls, _length: object) -> Any:
        return cls.declare(any(base.__name__.startswith("ctypes.") for base in cls.__mro__), "[]", sys._getframe(1))

    def __index__(cls) -> NoReturn:
        cls.refuse(sys._getframe(1))

    def declare(cls, is_declaration: bool, suffix: str, caller: FrameType) -> "Member":
        """A module's or class's body gets a result whose use fails."""
        if not is_declaration or caller.f_code.co_flags & CO_NEWLOCALS or is_handled(caller):
            cls.refuse(caller)
        return Member(cls.__name__ + suffix, (Exception,), {})

    __rmul__ = __mul__


def member(owner: str, name: str) -> Member:
    # Programs detect Windows by the second kind.
    if name.startswith("__") or name.lower().startswith("win"):
        raise AttributeError(f"{owner} has no attribute {name!r}")
    return Member(f"{owner}.{name}", (Exception,), {})


def importer(frame: FrameType) -> FrameType:
    while frame.f_back and frame.f_globals.get("__name__") in MACHINERY:
        frame = frame.f_back
    return frame


def is_in_try(code: CodeType, at: int) -> bool:
    """The bodies of `except` and `with` have entries in the table too. Their handlers only clean up, and raise the error again."""
    entries = vars(dis)["_parse_exception_table"](code)
    while entry := next((one for one in entries if one.start <= at < one.end), None):
        at = entry.target
        if code.co_code[at] == HANDLE and code.co_code[at + 2] != EXIT_WITH:
            return True
    return False


def is_handled(frame: FrameType | None) -> bool:
    """Whether a caller may have an alternative if this frame fails. The callers of a module in the snapshot are not known."""
    while frame and not phase.is_build:
        is_own = str(frame.f_globals.get("__name__")).partition(".")[0] in ("euston_guest", "importlib", "runpy")
        if not is_own and is_in_try(frame.f_code, frame.f_lasti):
            return True
        frame = frame.f_back
    return phase.is_build


def is_absent(name: str) -> bool:
    """The build marks a package that the project requires, and that cannot run."""
    return name in NAMES or (name.partition(".")[0] == "psutil" and os.path.exists(PACKAGES / "psutil.absent"))


def check_importer(name: str, caller: FrameType) -> None:
    frame = importer(caller)
    code, at = frame.f_code, frame.f_lasti
    is_import = frame is not caller or code.co_code[at] == IMPORT
    if is_import and is_in_try(code, at) and (frame.f_globals.get("__name__") != LOCKS or is_handled(frame.f_back)):
        raise ModuleNotFoundError(f"No module named {name!r}{remedy(frame)}", name=name)


class Module(ModuleType):
    def __getattribute__(self, name: str) -> Any:
        # CPython reads this when it finds the module in `sys.modules`.
        if name == "__spec__":
            check_importer(self.__name__, sys._getframe(1))
        return super().__getattribute__(name)

    def __getattr__(self, name: str) -> Any:
        return member(self.__name__, name)


class Finder:
    def find_spec(self, name: str, path: Any, target: object = None) -> ModuleSpec | None:
        if not is_absent(name):
            return None
        # The project or a package may supply it.
        own = None if path is not None else PathFinder.find_spec(name)
        if own and own.origin and not own.origin.startswith(STANDARD_LIBRARY):
            return None
        check_importer(name, sys._getframe(1))
        is_probe = importer(sys._getframe(1)).f_code.co_name == "find_spec"
        return None if is_probe else ModuleSpec(name, self, is_package=True)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> Module:
        return Module(spec.name)

    def exec_module(self, module: Module) -> None:
        """It has no code."""
