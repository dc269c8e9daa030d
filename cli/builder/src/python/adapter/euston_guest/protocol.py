"""The types of ASGI and WSGI, for the servers of both modes."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

Message = dict[str, Any]
AsgiApp = Callable[[Message, Callable[[], Awaitable[Message]], Callable[[Message], Awaitable[None]]], Awaitable[None]]
WsgiApp = Callable[[dict[str, Any], Callable[..., Callable[[bytes], None]]], Iterable[bytes]]


class ClientDisconnected(OSError):
    """The client has left, or the request's body broke off."""
