"""Runs the project's entry, or another command."""

import builtins
import code
import importlib.machinery
import importlib.metadata
import json
import os
import platform
import runpy
import sys
import warnings
from types import ModuleType
from typing import Any

from .. import installed
from . import serving, sockets
from .command_line import Run, Serve, parse
from .libraries import unload_hidden

SETTINGS = "/euston-python.json"
PROJECT = "/0"
NOT_FOUND = 127


def run(words: list[str]) -> None:
    with open(SETTINGS, "rb") as file:
        entry = json.load(file)
    serving.threads = entry["threads"]
    root, directory = (os.path.normpath(f"{PROJECT}/{entry[key]}") for key in ("root", "directory"))
    added = [os.path.abspath(path) for path in os.environ.get("PYTHONPATH", "").split(":") if path]
    sys.path[:] = dict.fromkeys([root, PROJECT, *added, *sys.path])
    installed.activate()
    sys.path[:] = dict.fromkeys([*sys.path, directory])
    unload_hidden([root, PROJECT, *added])
    sys.argv[:] = words or [entry["module"]]
    if words:
        command = parse(words)
    elif not (entry["is_worker"] or sockets.is_own_server()):
        command = Serve(f"{entry['module']}:{entry['attribute']}")
    elif entry["attribute"]:
        sys.exit(f"error: with `worker` or `protocol`, the entry is a script; remove :{entry['attribute']} from `entry` in euston.toml")
    else:
        command = Run("module", entry["module"])

    if isinstance(command, Run):
        execute(command)
        return
    if words:
        os.chdir(command.directory)
        os.environ.update(command.variables)
        search_first([*command.paths, "."])
    if os.path.exists("gunicorn.conf.py"):
        command.unused.append("gunicorn.conf.py")
    serving.serve(command)


def search_first(directories: list[str]) -> None:
    sys.path[:0] = map(os.path.abspath, directories)
    unload_hidden(directories)


def execute(command: Run) -> None:
    main = sys.modules["__main__"] = ModuleType("__main__")
    scope = vars(main)
    scope["__builtins__"] = builtins
    sys.argv[:] = ["-c" if command.kind == "code" else command.target, *command.arguments]
    vars(warnings)["_processoptions"](command.warning_filters)
    if command.kind == "version":
        print(f"Python {platform.python_version()}")
    elif command.kind == "code":
        exec(compile(command.target, "<string>", "exec"), scope)
    elif command.kind == "module":
        vars(runpy)["_run_module_as_main"](command.target)
    elif command.kind == "stdin" and sys.stdin.isatty():
        code.interact(f"Python {platform.python_version()} on {sys.platform}", local=scope, exitmsg="")
    elif command.kind == "stdin":
        exec(compile(sys.stdin.buffer.read(), "<stdin>", "exec"), scope)
    elif command.kind == "script" or is_script(command.target):
        run_script(os.path.abspath(command.target), scope)
    else:
        for script in importlib.metadata.entry_points(group="console_scripts", name=os.path.basename(command.target)):
            sys.exit(script.load()())
        if is_script(path := f"{installed.SITE}/bin/{os.path.basename(command.target)}"):
            run_script(path, scope)
            return
        print(f"{command.target}: command not found. This image runs python, the project's Python files and its packages' commands; it has no shell", file=sys.stderr)
        sys.exit(NOT_FOUND)


def is_script(path: str) -> bool:
    if not os.path.isfile(path):
        return False
    with open(path, "rb") as file:
        first = file.readline(200)
    return path.endswith(".py") or (first.startswith(b"#!") and b"python" in first)


def run_script(path: str, scope: dict[str, Any]) -> None:
    path = os.path.join(path, "__main__.py") if os.path.isdir(path) else path
    loader = importlib.machinery.SourceFileLoader("__main__", path)
    try:
        source = loader.get_data(path)
    except OSError as error:
        print(f"python: can't open file {path!r}: {error.strerror}", file=sys.stderr)
        sys.exit(2)
    search_first([os.path.dirname(path)])
    scope.update(__file__=path, __loader__=loader, __cached__=None)
    exec(compile(source, path, "exec"), scope)
