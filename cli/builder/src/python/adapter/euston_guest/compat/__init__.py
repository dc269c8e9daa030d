"""Adapts the standard library and common packages to a sandbox, right after each is imported."""

import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any

Patch = Callable[[Any], None]


class PatchingFinder:
    def __init__(self, patches: dict[str, Patch]) -> None:
        self.patches = patches

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        patch = self.patches.get(name)
        spec = PathFinder.find_spec(name, path, target) if patch else None
        # The project may have a module of the same name.
        if patch and spec and spec.origin and spec.origin.startswith(("/1/", "/python/")):
            loader: Any = spec.loader
            execute = loader.exec_module

            def execute_and_patch(module: ModuleType) -> None:
                execute(module)
                patch(module)

            loader.exec_module = execute_and_patch
        return spec


def install(patches: dict[str, Patch]) -> None:
    for name, patch in patches.items():
        if name in sys.modules:
            patch(sys.modules[name])
    sys.meta_path.insert(0, PatchingFinder(patches))
