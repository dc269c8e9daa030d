"""The node's interface `euston:files`, which the build does not have."""

import functools
import importlib
from typing import Any

from ... import phase
from ..bindings import files

MODULE = importlib.import_module("euston_guest._node")


def node() -> Any:
    phase.require_sandbox("uses a file's lock, mode or volume")
    return MODULE


@functools.cache
def user() -> Any:
    phase.require_sandbox("asks for its user")
    return files.user()
