"""Standard input on a terminal: Ctrl-C, and prompts without echo."""

import builtins
import os
import signal
import sys
from typing import Any, TextIO

from .bindings import terminal
from .signals import STOPPING


def read_line(prompt: object = "", /) -> str:
    """On a terminal, the built-in `input` blocks in libc."""
    print(prompt, end="", flush=True)
    if line := sys.stdin.readline():
        return line.removesuffix("\n")
    raise EOFError("EOF when reading a line")


def attach() -> None:
    if os.isatty(0):
        stream = open(0, encoding="utf-8", closefd=False)
        vars(sys).update(stdin=stream, __stdin__=stream)
        builtins.input = read_line
        STOPPING.number = signal.SIGINT
        signal.signal(signal.SIGINT, signal.default_int_handler)


def patch_getpass(module: Any) -> None:
    def getpass(prompt: str = "Password: ", stream: TextIO | None = None, *, echo_char: str | None = None) -> str:
        terminal.set_echo(False)
        try:
            return str(module._raw_input(prompt, stream))
        finally:
            terminal.set_echo(True)
            print(file=stream or sys.stderr)

    module.getpass = getpass


PATCHES = {"getpass": patch_getpass}
