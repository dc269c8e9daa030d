"""Interprets a container's arguments as the command line of a Python image."""

import re
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any, Literal

SERVERS = ("gunicorn", "uvicorn")
SHORT = {"b": "bind", "w": "workers", "k": "worker-class", "t": "timeout", "e": "env", "n": "name"}
# The node does what these ask for.
IMPLIED = set("bind host port worker-class worker-tmp-dir name preload loop http ws error-logfile no-access-log no-server-header proxy-headers".split())
# These protect nothing, so they cause a warning. All others are refused.
UNUSED = set(
    """
    workers timeout graceful-timeout keep-alive timeout-keep-alive timeout-graceful-shutdown max-requests max-requests-jitter
    log-level log-file access-log access-logfile access-logformat capture-output forwarded-allow-ips reload use-reloader use-debugger
    """.split()
)
FLAGS = {"preload", "no-access-log", "no-server-header", "proxy-headers", "access-log", "capture-output", "reload", "factory"}


class UsageError(Exception):
    pass


@dataclass
class Run:
    # A program is a file or a package's console script.
    kind: Literal["program", "script", "module", "code", "stdin", "version"]
    target: str = ""
    arguments: list[str] = field(default_factory=list)
    warning_filters: list[str] = field(default_factory=list)


@dataclass
class Serve:
    # MODULE:ATTRIBUTE
    target: str
    is_factory: bool = False
    root_path: str = ""
    lifespan: str = "auto"
    threads: int | None = None
    directory: str = "."
    paths: list[str] = field(default_factory=list)
    variables: dict[str, str] = field(default_factory=dict)
    unused: list[str] = field(default_factory=list)


def take_variables(words: list[str]) -> dict[str, str]:
    """Removes the assignments that precede the command, as in a shell."""
    variables = {}
    while len(words) > 1 and (found := re.fullmatch(r"([A-Za-z_]\w*)=(.*)", words[0], re.DOTALL | re.ASCII)):
        variables[found[1]] = found[2]
        del words[0]
    return variables


def parse(words: list[str]) -> Run | Serve:
    name = PurePosixPath(words[0]).name
    if re.fullmatch(r"python(3(\.\d+)?)?", name):
        return parse_python(words[1:])
    if words[0].startswith("-"):
        return parse_python(words[:])
    return parse_server(name, words[1:]) if name in SERVERS else Run("program", words[0], words[1:])


def parse_python(words: list[str]) -> Run | Serve:
    filters: list[str] = []
    while words and words[0].startswith("-") and words[0] != "-":
        word = words.pop(0)
        if word in ("-V", "--version"):
            return Run("version")
        # These flags describe what is always so.
        found = re.fullmatch(r"-[uBsq]*(?:([cmW])(.*))?", word, re.DOTALL)
        if not found:
            raise UsageError(f"python's option {word} is not supported; these are: -c, -m, -u, -B, -W and -V")
        if found[1]:
            value = found[2] or take_value(word, words)
            if found[1] == "W":
                filters.append(value)
            elif found[1] == "m" and value in SERVERS:
                return parse_server(value, words)
            else:
                return Run("module" if found[1] == "m" else "code", value, words, filters)
    target = words[0] if words else "-"
    return Run("stdin" if target == "-" else "script", target, words[1:], filters)


def take_value(option: str, words: list[str]) -> str:
    if not words:
        raise UsageError(f"the option {option} needs a value")
    return words.pop(0)


def parse_server(program: str, words: list[str]) -> Serve:
    targets: list[str] = []
    variables: dict[str, str] = {}
    options: dict[str, Any] = {}
    while words:
        word = words.pop(0)
        if not word.startswith("-"):
            targets.append(word)
            continue
        name, has_value, value = word[2:].partition("=") if word.startswith("--") else (SHORT.get(word[1:2], word), word[2:], word[2:])
        if name != "env":
            # An unknown option is reported before it can take the next word.
            server_settings("", {name: "1" if name == "threads" else "auto"})
        value = value if has_value else "on" if name in FLAGS else take_value(word, words)
        if name == "env":
            variables.update([value.partition("=")[::2]])
        else:
            options[name] = value
    if len(targets) != 1:
        raise UsageError(f"{program} needs one application, as MODULE:ATTRIBUTE")
    command = server_settings(targets[0], options)
    command.variables = variables
    return command


def server_settings(target: str, options: dict[str, Any]) -> Serve:
    command = Serve(target)
    for name, value in options.items():
        if name == "factory":
            command.is_factory = True
        elif name == "root-path":
            command.root_path = value
        elif name == "lifespan" and value in ("auto", "on", "off"):
            command.lifespan = value
        elif name == "threads":
            if not re.fullmatch("[1-9][0-9]{0,2}", str(value)):
                raise UsageError(f"--threads needs a number from 1 to 999, not {value!r}")
            command.threads = int(value)
        elif name == "chdir":
            command.directory = value
        elif name in ("pythonpath", "app-dir"):
            command.paths = value.split(",")
        elif name in UNUSED:
            command.unused.append(name)
        elif name not in IMPLIED:
            raise UsageError(f"the server's option {name!r} is not supported, because the node is the server; remove it")
    return command
