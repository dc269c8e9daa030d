"""Loads the adapter's compiled module, which exists only for the guest."""

import importlib
from typing import Any


def extension() -> Any:
    return importlib.import_module("._extension", __package__)
