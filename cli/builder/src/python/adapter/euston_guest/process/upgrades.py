"""The socket on which the node passes WebSocket handshakes, as plain HTTP/1.1."""

import contextlib
import socket
from collections.abc import Iterator
from dataclasses import dataclass

from ..phase import warn
from .bindings import server
from .native import NATIVE, UPGRADE

HEAD_END, HEAD_BYTES_MAX = b"\r\n\r\n", 256 << 10
BACKLOG = 1024
# How long a stopping process waits for its clients and its application to close their connections.
CLOSE_SECONDS = 5
GOING_AWAY = 1001


@dataclass
class Handshake:
    """It has the fields of the node's `request`."""

    target: str
    headers: str
    is_https: bool
    peer: str
    id: int = 0
    method: str = "GET"
    has_body: bool = False

    @staticmethod
    def parse(head: bytes) -> "Handshake":
        """The node has validated the head, and has added two headers that no client can set."""
        start, *lines = head.removesuffix(HEAD_END).decode("latin-1").split("\r\n")
        fields = [(name.lower(), value.strip(" \t")) for name, _, value in (line.partition(":") for line in lines)]
        own = {"euston-scheme": "", "euston-peer": ""}
        headers = "".join(f"{name}:{value}\n" for name, value in fields if name not in own)
        own.update(field for field in fields if field[0] in own)
        return Handshake(start.split(" ")[1].encode("latin-1").decode(errors="replace"), headers, own["euston-scheme"] == "https", own["euston-peer"])


def listen() -> socket.socket | None:
    """None if the pod may not use sockets. Call this before `server.listen`."""
    try:
        listener = socket.create_server(("127.0.0.1", 0), backlog=BACKLOG)
    except OSError:
        return None
    listener.setblocking(False)
    server.upgrades(listener.getsockname()[1])
    NATIVE.watch(listener.fileno(), UPGRADE)
    return listener


def accept_all(listener: socket.socket) -> Iterator[socket.socket]:
    """Call this for the token UPGRADE."""
    try:
        with contextlib.suppress(BlockingIOError):
            while True:
                yield listener.accept()[0]
    except OSError as error:
        warn(f"cannot accept a WebSocket: {error}")
    NATIVE.watch(listener.fileno(), UPGRADE)
