"""Records the inputs of top-level code that may differ between the build and a container."""

import contextlib
from collections.abc import Iterator

from .files import Files
from .randomness import Randomness
from .variables import Variables


class Inputs:
    def __init__(self, configured: list[str], added_files: list[str], has_placeholders: bool) -> None:
        self.variables = Variables(configured, has_placeholders)
        self.files = Files(added_files)
        self.randomness = Randomness()

    @contextlib.contextmanager
    def watch(self) -> Iterator[None]:
        with self.variables.watch(), self.files.watch(), self.randomness.watch():
            yield

    def take_obstacles(self) -> list[str]:
        """The uses since the last call whose result no snapshot may keep."""
        self.randomness.check_generators()
        found = []
        for part in (self.variables, self.files, self.randomness):
            found += part.obstacles
            part.obstacles.clear()
        return list(dict.fromkeys(found))

    def differences(self) -> list[str]:
        """In a sandbox: the variables and files that top-level code used, and that are not as in the build."""
        return self.variables.differences() + self.files.differences()
