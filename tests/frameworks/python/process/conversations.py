"""A stock WebSocket client."""

import contextlib
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import PATIENCE
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import ClientConnection, connect

LARGE = os.urandom(1 << 20) * 2


def opened(port: int, path: str, **options: Any) -> ClientConnection:
    return connect(f"ws://127.0.0.1:{port}{path}", open_timeout=PATIENCE, max_size=None, compression=None, proxy=None, **options)


def ending(socket: ClientConnection) -> tuple[int, str] | None:
    try:
        raise AssertionError(socket.recv(PATIENCE))
    except ConnectionClosed as closed:
        return closed.rcvd and (closed.rcvd.code, closed.rcvd.reason)


def converse(port: int, path: str, **options: Any) -> list[object]:
    """Returns what the client sees."""
    try:
        with opened(port, path, additional_headers={"x-note": "a: b"}, **options) as socket:
            seen = [path, socket.subprotocol, socket.recv(PATIENCE), socket.ping().wait(PATIENCE)]
            for message in ("", "ü", b"\0", ["in ", "parts"], LARGE):
                socket.send(message)
                seen.append(hash(socket.recv(PATIENCE)))
            socket.send("close")
            return [*seen, ending(socket)]
    except InvalidStatus as refusal:
        return [path, refusal.response.status_code, bytes(refusal.response.body)[:15]]


@contextlib.contextmanager
def going_away(port: int, count: int = 20) -> Iterator[None]:
    """The pod must stop within the block, and close these connections in order."""
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(count) as pool:
        sockets = [stack.enter_context(opened(port, "/socket?name=open")) for _ in range(count)]
        assert all(socket.recv(PATIENCE) for socket in sockets)
        endings = pool.map(ending, sockets)
        yield
        assert set(endings) == {(1001, "")}
