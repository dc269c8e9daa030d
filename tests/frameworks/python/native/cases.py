"""Prints what native packages compute, which must be the same in a pod and in CPython.

cases.py GROUP [HOST PORT]
"""

import importlib
import sys
from collections.abc import Callable
from typing import Any


def app(_environ: object, start_response: Any) -> list[bytes]:
    start_response("200 OK", [])
    return []


def outcome(function: Callable[..., object], *args: Any, **options: Any) -> object:
    try:
        return function(*args, **options)
    except Exception as error:
        return type(error).__name__


if __name__ == "__main__":
    for row in importlib.import_module(f"{sys.argv[1]}_cases").rows(*sys.argv[2:]):
        print(*row)
