"""Calls a package's build backend (PEP 517) for backend.py, in the package's directory and without this machine's packages.

backend_hooks.py requires TOOLS OUTPUT BACKEND [PATH...]    writes OUTPUT/requires.json
backend_hooks.py build TOOLS OUTPUT BACKEND [PATH...]       writes a wheel, and OUTPUT/crates.json if it uses setuptools-rust

Both read OUTPUT/settings.json.
"""

import functools
import importlib
import importlib.util
import json
import os
import platform
import site
import sys
from pathlib import Path
from typing import Any


def record_crates(file: Path) -> None:
    """setuptools-rust would compile them for the build machine."""

    def run(command: Any) -> None:
        extensions = command.distribution.rust_extensions or []
        crates = [{"module": one.name, "manifest": one.path, "features": list(one.features), "binding": one.binding.name} for one in extensions]
        file.write_text(json.dumps(crates))

    importlib.import_module("setuptools_rust").build_rust.run = run


def main(hook: str, tools: str, output: str, name: str, *paths: str) -> None:
    sys.path[:1] = map(os.path.abspath, paths)
    site.addsitedir(tools)
    # Packages choose assembly code and options by the processor.
    platform.machine = platform.processor = lambda: "wasm32"
    module, _, attributes = name.partition(":")
    backend: Any = functools.reduce(getattr, filter(None, attributes.split(".")), importlib.import_module(module))
    settings = json.loads(Path(output, "settings.json").read_text())
    if hook == "requires":
        Path(output, "requires.json").write_text(json.dumps(getattr(backend, "get_requires_for_build_wheel", lambda _: [])(settings)))
        return
    if importlib.util.find_spec("setuptools_rust"):
        record_crates(Path(output, "crates.json"))
    backend.build_wheel(output, settings)


if __name__ == "__main__":
    main(*sys.argv[1:])
