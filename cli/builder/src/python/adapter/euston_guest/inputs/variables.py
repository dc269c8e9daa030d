"""The variables that top-level code uses."""

import contextlib
import os
from collections.abc import Iterator, MutableMapping
from typing import Any

from ..survey import caller, is_called_by

# Stands for a value while the build finds out which packages the project imports. It also parses as a number and a flag.
PLACEHOLDER = b"1"
LISTS = "lists the variables"


class Variables(MutableMapping[bytes, bytes]):
    """Replaces the storage that `os.environ` and `os.environb` share, and so sees all their methods."""

    def __init__(self, configured: list[str], has_placeholders: bool) -> None:
        self.configured = configured
        self.placeholders = {os.fsencode(name): PLACEHOLDER for name in configured if has_placeholders}
        self.initial = dict(os.environ)
        self.storage: dict[bytes, bytes] = vars(os.environ)["_data"]
        self.used: set[str] = set()
        self.obstacles: list[str] = []

    @contextlib.contextmanager
    def watch(self) -> Iterator[None]:
        views: list[Any] = [os.environ, os.environb]
        for view in views:
            view._data = self
        try:
            yield
        finally:
            for view in views:
                view._data = self.storage

    def differences(self) -> list[str]:
        return sorted(name for name in self.used.intersection(os.environ) if os.environ[name] != self.initial.get(name))

    def note(self, key: bytes, verb: str) -> None:
        name = os.fsdecode(key)
        self.used.add(name)
        if name in self.configured and f"{caller()} {LISTS}" not in self.obstacles:
            self.obstacles.append(f"{caller()} {verb} {name}")

    def __getitem__(self, key: bytes) -> bytes:
        self.note(key, "reads")
        return self.storage[key] if key in self.storage else self.placeholders[key]

    def __setitem__(self, key: bytes, value: bytes) -> None:
        self.note(key, "sets")
        self.storage[key] = value

    def __delitem__(self, key: bytes) -> None:
        self.note(key, "deletes")
        if not self.placeholders.pop(key, None) or key in self.storage:
            del self.storage[key]

    def __iter__(self) -> Iterator[bytes]:
        # HTTP clients look for proxies, which a sandbox does not support.
        if is_called_by("urllib.request", "getproxies_environment"):
            return iter(())
        # Each pod has variables of its own, so no snapshot could have the right list.
        self.obstacles.append(f"{caller()} {LISTS}")
        return iter(self.placeholders | self.storage)

    def __len__(self) -> int:
        return sum(1 for _ in self)
