"""Observes calls of the standard library's functions."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any


class Spy:
    """Like a built-in function, it does not become a method in a class."""

    def __init__(self, function: Any, observe: Callable[..., None]) -> None:
        self.__wrapped__, self.__name__ = function, function.__name__
        self.observe: Callable[..., None] | None = observe

    def __call__(self, *args: Any, **options: Any) -> Any:
        if self.observe:
            self.observe(*args, **options)
        return self.__wrapped__(*args, **options)


@contextlib.contextmanager
def spy_on(functions: list[tuple[object, str]], observe: Callable[..., None]) -> Iterator[None]:
    """A module that imports one of the functions by name keeps the spy, which afterwards only forwards."""
    spies = [(owner, name, Spy(getattr(owner, name), observe)) for owner, name in functions if hasattr(owner, name)]
    for owner, name, spy in spies:
        setattr(owner, name, spy)
    try:
        yield
    finally:
        for owner, name, spy in spies:
            spy.observe = None
            if getattr(owner, name) is spy:
                setattr(owner, name, spy.__wrapped__)
