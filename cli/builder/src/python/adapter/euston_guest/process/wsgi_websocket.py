"""WebSockets for WSGI. As under gunicorn, the application takes the socket from its environment, and answers the handshake itself."""

import contextlib
import os
import socket
import struct
import sys
import threading
import time
from typing import Any

from ..phase import warn
from ..protocol import ClientDisconnected
from . import upgrades
from .exchange import CURRENT
from .native import NATIVE, UPGRADE
from .wsgi import Server, WsgiExchange

# A connection has two threads, and the application's data.
MEMORY_BYTES_PER_CONNECTION = 2 << 20
CONNECTIONS_MAX = 400
MSG_DONTWAIT = 0x40
CLOSE_FRAME = struct.pack("!BBH", 0x88, 2, upgrades.GOING_AWAY)
BUSY = b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\ncontent-length: 0\r\n\r\n"


class Connection(socket.socket):
    """Notes whether the application has written to it, and keeps the frames of several threads apart."""

    is_taken = is_closing = False

    def __init__(self, fileno: int) -> None:
        super().__init__(fileno=fileno)
        self.sending = threading.Lock()
        self.setblocking(True)

    def send(self, data: Any, flags: int = 0, /) -> int:
        with self.sending:
            # Nothing may follow a close frame.
            if not self.is_closing:
                super().sendall(data, flags)
            self.is_taken = True
        return len(data)

    def sendall(self, data: Any, flags: int = 0, /) -> None:
        self.send(data, flags)

    def announce_stop(self) -> None:
        if self.is_taken and self.sending.acquire(blocking=False):
            self.is_closing = True
            with contextlib.suppress(OSError):
                super().send(CLOSE_FRAME, MSG_DONTWAIT)
            self.sending.release()


class UpgradeExchange(WsgiExchange):
    """Its response goes to the socket, unless the application has taken that."""

    # The node does not know it.
    is_released = True
    connection: Connection

    def environment(self, base: dict[str, Any]) -> dict[str, Any]:
        return {**super().environment(base), "wsgi.multithread": True, "gunicorn.socket": self.connection}

    def write(self, data: bytes, is_last: bool) -> None:
        if self.connection.is_taken:
            return
        if not self.is_started:
            if not self.head:
                raise RuntimeError("the application has not started its response")
            data = f"HTTP/1.1 {self.head[0]} \n{self.head[1]}connection:close\n\n".replace("\n", "\r\n").encode("latin-1") + data
        self.is_started, self.is_complete = True, is_last
        try:
            socket.socket.sendall(self.connection, data)
        except OSError as error:
            raise ClientDisconnected("the client has left") from error

    def log_failure(self) -> None:
        # This is how an application tells gunicorn that it has answered.
        if not isinstance(sys.exception(), StopIteration):
            super().log_failure()


class WebSockets:
    """Each has a thread of its own, besides the server's."""

    def __init__(self, server: Server, listener: socket.socket) -> None:
        self.server, self.listener = server, listener
        self.open: set[Connection] = set()
        self.limit = min(CONNECTIONS_MAX, int(os.environ.get("EUSTON_MEMORY_LIMIT", 1 << 32)) // MEMORY_BYTES_PER_CONNECTION)

    def accept(self) -> None:
        while True:
            NATIVE.wait_for_token(UPGRADE)
            for accepted in upgrades.accept_all(self.listener):
                self.open.add(connection := Connection(accepted.detach()))
                try:
                    if NATIVE.is_stopping() or len(self.open) > self.limit:
                        raise RuntimeError(f"a process with this memory limit has at most {self.limit}")
                    # The threads of the application inherit that it is no daemon.
                    threading.Thread(target=self.serve, args=[connection], name="websocket", daemon=False).start()
                except RuntimeError as error:
                    warn(f"a WebSocket is refused: {error}")
                    self.open.discard(connection)
                    with connection, contextlib.suppress(OSError):
                        read_head(connection)
                        connection.send(BUSY)

    def serve(self, connection: Connection) -> None:
        try:
            with connection, contextlib.suppress(OSError):
                exchange = UpgradeExchange(upgrades.Handshake.parse(read_head(connection)))
                exchange.connection = connection
                CURRENT.set(exchange)
                exchange.run(self.server.app, self.server.base)
                connection.shutdown(socket.SHUT_RDWR)
        finally:
            self.open.discard(connection)

    def close(self) -> None:
        for connection in list(self.open):
            connection.announce_stop()
        deadline = time.monotonic() + upgrades.CLOSE_SECONDS
        while self.open and time.monotonic() < deadline:
            time.sleep(0.02)
        for connection in list(self.open):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


def read_head(connection: Connection) -> bytes:
    """A client sends nothing more before the response."""
    head = b""
    connection.settimeout(upgrades.CLOSE_SECONDS)
    while not head.endswith(upgrades.HEAD_END):
        if not (part := connection.recv(upgrades.HEAD_BYTES_MAX - len(head))):
            raise ClientDisconnected("the handshake broke off")
        head += part
    connection.settimeout(None)
    return head


def serve(server: Server, listener: socket.socket) -> None:
    """Returns when the container stops."""
    websockets = WebSockets(server, listener)
    try:
        threading.Thread(target=websockets.accept, name="websockets", daemon=True).start()
    except RuntimeError as error:
        warn(f"there are no WebSockets: {error}")
        listener.close()
    try:
        server.serve()
    finally:
        websockets.close()
