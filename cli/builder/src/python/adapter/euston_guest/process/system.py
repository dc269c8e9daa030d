"""Standard streams, pipes, clocks and the exit of a process."""

import atexit
import contextlib
import gc
import io
import logging
import os
import sys
import threading
import time
import warnings
import zoneinfo
from collections.abc import Callable
from typing import Any

from .. import phase
from .bindings import exit_with_code
from .command_line import UsageError
from .local_time import tzset
from .native import NATIVE
from .signals import kill
from .time_format import strftime

DEFAULTS = {"HOME": "/tmp", "USER": "nobody"}
CLOSE_SECONDS_MAX = 5
# That of libc.
process_id = os.getpid()


def buffer_lines() -> None:
    """Unbuffered streams would mix the lines of workers."""
    for descriptor, name in enumerate(("stdout", "stderr"), start=1):
        stream: Any = open(descriptor, "w", buffering=1, encoding="utf-8", errors="backslashreplace", closefd=False)
        stream.buffer.raw.name = f"<{name}>"
        setattr(sys, name, stream)
        setattr(sys, f"__{name}__", stream)


def resume() -> None:
    """Renews what the standard library has read during the build."""
    global process_id
    if (index := os.environ.get("EUSTON_WORKER_INDEX", "")).isdecimal():
        process_id += int(index)
    for name, value in DEFAULTS.items():
        os.environ.setdefault(name, value)
    vars(logging)["_startTime"] = time.time_ns()
    if "PYTHONTZPATH" in os.environ:
        zoneinfo.reset_tzpath()
    if filters := os.environ.get("PYTHONWARNINGS"):
        vars(warnings)["_processoptions"](filters.split(","))
    if "TZ" in os.environ:
        tzset()


def exit_code(function: Callable[[], object]) -> int:
    try:
        function()
    except SystemExit as request:
        if request.code is None or isinstance(request.code, int):
            return request.code or 0
        print(request.code, file=sys.stderr)
        return 1
    except UsageError as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    except BaseException as error:
        trace = error.__traceback__
        while trace and trace.tb_frame.f_code.co_filename.startswith(("/2/", "<frozen", "/python/importlib/")):
            trace = trace.tb_next
        sys.excepthook(type(error), error.with_traceback(trace or error.__traceback__), error.__traceback__)
        return 130 if isinstance(error, KeyboardInterrupt) else 1
    return 0


def run_and_exit(function: Callable[[], object]) -> None:
    code = 1
    try:
        code = exit_code(function)
        exit_code(vars(threading)["_shutdown"])
        atexit._run_exitfuncs()
        if threading.active_count() == 1:
            close_files()
        else:
            # A daemon thread may hold a file's lock for ever, or fail because its file is closed.
            threading.excepthook = lambda _error: None
            closing = threading.Thread(target=close_files, daemon=True)
            try:
                closing.start()
                closing.join(CLOSE_SECONDS_MAX)
            except RuntimeError:
                close_files()
    finally:
        os._exit(code)


def close_files() -> None:
    """The interpreter is not finalised, which would do this. Wrappers are younger than what they wrap."""
    streams: list[Any] = [sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__]
    files = [one for one in reversed(gc.get_objects()) if issubclass(type(one), io.IOBase.__mro__[1])]
    for action, group in (("flush", streams + files), ("close", files)):
        for one in group:
            with contextlib.suppress(Exception):
                if one in streams or one.writable():
                    getattr(one, action)()


def patch_os(module: Any) -> None:
    """libc tells the node only whether the code is 0, and gives each worker the same process ID."""

    def exit_now(status: int) -> None:
        phase.require_sandbox("exits")
        exit_with_code(status & 0xFF)

    def pipe() -> Any:
        phase.require_sandbox("opens a pipe")
        return NATIVE.pipe(False)

    module._exit, module.pipe, module.kill = exit_now, staticmethod(pipe), staticmethod(kill)
    module.getpid, module.getppid = staticmethod(lambda: process_id), staticmethod(lambda: 1)


def patch_time(module: Any) -> None:
    # A built-in function does not become a method in a class.
    module.strftime, module.tzset = staticmethod(strftime), tzset
    # WASI has no CPU clock. libc uses the elapsed time instead, but counts it from the build.
    module.process_time, module.process_time_ns = module.monotonic, module.monotonic_ns


PATCHES = {"os": patch_os, "time": patch_time}
