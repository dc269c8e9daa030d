"""Replicated key-value stores. Each call is atomic."""

from __future__ import annotations

from collections.abc import Iterator

from ._backend import Bucket, current, integer, text


class Store:
    """Creating one calls nothing, so a module may do that at its top level."""

    def __init__(self, name: str = "default") -> None:
        self.name = text(name, "a store's name")

    def _bucket(self) -> Bucket:
        return current().bucket(self.name)

    def get(self, key: str) -> bytes | None:
        return self._bucket().get(text(key, "a key"))

    def set(self, key: str, value: bytes | str) -> None:
        """Stores text as UTF-8."""
        self._bucket().set(text(key, "a key"), value.encode() if isinstance(value, str) else bytes(memoryview(value)))

    def delete(self, key: str) -> None:
        self._bucket().delete(text(key, "a key"))

    def increment(self, key: str, amount: int = 1) -> int:
        """Adds to a decimal number, or to 0 if the key is missing, and returns the sum."""
        return self._bucket().increment(text(key, "a key"), integer(amount))

    def keys(self) -> Iterator[str]:
        bucket, cursor = self._bucket(), None
        while True:
            keys, cursor = bucket.page(cursor)
            yield from keys
            if cursor is None:
                return
