"""What the ASGI and WSGI servers need from a request."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Protocol


class Exchange(Protocol):
    method: str
    # The path and the query, as the client sent them.
    target: str
    # With lower-case names, `host` included.
    headers: list[tuple[bytes, bytes]]
    scheme: str
    server: tuple[str, int]
    client: str

    async def read(self) -> tuple[bytes, bool]:
        """Returns a part of the request's body, and whether more follows."""

    def start(self, status: int, headers: Iterable[tuple[bytes, bytes]]) -> None:
        """Sends the head of the response."""

    def write(self, data: bytes, is_last: bool) -> None:
        """Queues a part of the response's body."""

    async def drain(self) -> None:
        """Waits until the host has taken all queued parts, or the client has left."""

    async def ended(self) -> None:
        """Waits until the response is complete, or the client has left."""


Handler = Callable[[Exchange], Awaitable[None]]
