"""The directories that the guest has during the build."""

import py_compile
import warnings
from pathlib import Path

# The mounts of euston_build.component.
PROJECT, PACKAGES, ADAPTER, EXCHANGE, LIBRARY = Path("/0"), Path("/1"), Path("/2"), Path("/4"), Path("/python")
UNUSED_LIBRARY = ("__pycache__", "test", "idlelib", "tkinter", "turtledemo", "ensurepip", "venv", "pydoc_data", "config-*")


def compile_tree(root: Path) -> None:
    """The bytecode is valid whatever the time of its source, which an image does not keep."""
    with warnings.catch_warnings(action="ignore"):
        for path in root.rglob("*.py"):
            if "tests" not in path.parts:
                py_compile.compile(str(path), invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH, quiet=2)
