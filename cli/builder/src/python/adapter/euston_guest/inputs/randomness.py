"""Keeps random values out of the snapshot, where every sandbox, and every reader of the image, would get them."""

import _imp
import contextlib
import os
import posix
import random
from collections.abc import Iterator
from importlib.machinery import ModuleSpec
from typing import Any

from .. import phase
from ..rewind import KEPT
from ..survey import caller, is_called_by
from .spy import spy_on

DRAWS = "generates a random value"
NO_SECRETS = [
    # Its key authenticates child processes, which a sandbox lacks.
    ("multiprocessing.process", "<module>"),
    # Names that must be unique within a process. FastAPI makes some when it is imported.
    ("opentelemetry.context", "create_key"),
]


class Randomness:
    def __init__(self) -> None:
        # The generators with a seed from the system, each with its last known state and its origin.
        self.generators: dict[int, tuple[random.Random, object, str]] = {}
        self.obstacles: list[str] = []
        self.add(vars(random)["_inst"], "the module random")

    def add(self, generator: random.Random, origin: str) -> None:
        self.generators[id(generator)] = (generator, state_of(generator), origin)

    @contextlib.contextmanager
    def watch(self) -> Iterator[None]:
        original = random.Random.seed

        def seed(generator: random.Random, a: Any = None, version: int = 2) -> None:
            self.check_generators()
            original(generator, a, version)
            if a is None:
                self.add(generator, f"the generator of {caller()}")

        random.Random.seed = seed  # type: ignore[method-assign,assignment]
        try:
            with spy_on([(owner, name) for owner in (os, posix, random) for name in ("urandom", "_urandom", "getrandom")], self.note):
                with spy_on([(_imp, "create_dynamic")], refuse_extension):
                    yield
        finally:
            random.Random.seed = original  # type: ignore[method-assign]

    def note(self, *_args: Any, **_options: Any) -> None:
        if not any(is_called_by(*place) for place in NO_SECRETS):
            self.obstacles.append(f"{caller()} {DRAWS}")

    def check_generators(self) -> None:
        for generator, state, origin in list(self.generators.values()):
            if state_of(generator) != state:
                self.obstacles.append(f"{origin} {DRAWS}")
                self.add(generator, origin)

    def reseed(self) -> None:
        """In a sandbox. A snapshot has only generators that have not been used."""
        for generator, _, _ in self.generators.values():
            random.Random.seed(generator)


def refuse_extension(spec: ModuleSpec, *_file: object) -> None:
    """Native code can seed a generator unobserved, as OpenSSL does, and its initialisation cannot be undone."""
    if spec.name.partition(".")[0] not in KEPT:
        phase.require_sandbox(f"loads the native module {spec.name}")


def state_of(generator: random.Random) -> object:
    return random.Random.getstate(generator)
