"""One WebSocket of an ASGI application: https://asgi.readthedocs.io/en/latest/specs/www.html#websocket"""

import asyncio
import contextlib
import contextvars
import socket
import sys
import traceback
from collections.abc import Callable
from typing import Any

from wsproto import WSConnection, events
from wsproto.connection import ConnectionState, ConnectionType
from wsproto.utilities import RemoteProtocolError

from ..protocol import AsgiApp, ClientDisconnected, Message
from .exchange import CURRENT, Exchange
from .upgrades import CLOSE_SECONDS, GOING_AWAY, HEAD_BYTES_MAX, HEAD_END, Handshake

# These are uvicorn's defaults.
MESSAGE_BYTES_MAX, QUEUE_LENGTH, PING_SECONDS = 16 << 20, 32, 20
READ_BYTES = 64 << 10
# The type checker runs under an older Python.
QUEUE_SHUT_DOWN = vars(asyncio)["QueueShutDown"]
NORMAL, ABNORMAL, TOO_BIG, SERVER_ERROR = 1000, 1006, 1009, 1011


class WebSocketExchange(Exchange):
    """It only owns the application's transactions. The node does not know it."""

    is_started = is_released = True


class WebSocket:
    # The task that reads frames. It starts with the application, because the client may leave before the handshake's response.
    reading: "asyncio.Task[None] | None" = None
    has_request = False
    # The message `websocket.disconnect`, once the connection has ended.
    ending: Message | None = None

    def __init__(self) -> None:
        self.protocol = WSConnection(ConnectionType.SERVER)
        self.messages: Any = asyncio.Queue(QUEUE_LENGTH)

    async def run(self, connection: socket.socket, app: AsgiApp, base: Callable[[Handshake], Message]) -> None:
        self.reader, self.writer = await asyncio.open_connection(sock=connection, limit=HEAD_BYTES_MAX)
        try:
            async with asyncio.timeout(CLOSE_SECONDS):
                head = await self.reader.readuntil(HEAD_END)
            self.protocol.receive_data(head)
            request: Any = next(self.protocol.events())
            scope = base(handshake := Handshake.parse(head))
            del scope["method"]
            scope.update(type="websocket", scheme="wss" if handshake.is_https else "ws", subprotocols=request.subprotocols)
            scope.update(asgi={"version": "3.0", "spec_version": "2.4"}, extensions={"websocket.http.response": {}})
            CURRENT.set(exchange := WebSocketExchange(handshake))
            exchange.loop = asyncio.get_running_loop()
            await self.call(app, scope, exchange)
        except RemoteProtocolError as error:
            self.write(error.event_hint or events.RejectConnection())
        except (OSError, EOFError, asyncio.LimitOverrunError):
            pass
        finally:
            if self.reading:
                self.reading.cancel()
            self.writer.close()
            try:
                await asyncio.wait_for(self.writer.wait_closed(), PING_SECONDS)
            except OSError:
                self.writer.transport.abort()

    async def call(self, app: AsgiApp, scope: Message, exchange: Exchange) -> None:
        self.has_request = True
        if self.ending:
            self.close()
            return
        self.messages.put_nowait({"type": "websocket.connect"})
        # The task must not delay the rollback of the application's transactions.
        self.reading = asyncio.create_task(self.read_frames(), context=contextvars.Context())
        code = NORMAL
        try:
            await app(scope, self.receive, self.send)
            if self.protocol.state is ConnectionState.CONNECTING and not self.ending:
                raise RuntimeError("the application returned without accepting or closing the WebSocket")
        except ClientDisconnected:
            pass
        except (Exception, SystemExit):
            code = SERVER_ERROR
            print(f"the WebSocket {scope['path']} failed:\n{traceback.format_exc()}", end="", file=sys.stderr)
        finally:
            exchange.end()
        self.close(code, status=500)
        if self.protocol.state is ConnectionState.LOCAL_CLOSING:
            await asyncio.wait([self.reading], timeout=CLOSE_SECONDS)

    def write(self, event: events.Event) -> None:
        if not self.writer.is_closing():
            self.writer.write(self.protocol.send(event))

    def close(self, code: int = GOING_AWAY, reason: str = "", status: int = 503) -> None:
        """`status` answers a handshake that is still open."""
        if self.protocol.state in (ConnectionState.OPEN, ConnectionState.REMOTE_CLOSING):
            self.write(events.CloseConnection(code, reason))
        elif self.protocol.state is ConnectionState.CONNECTING and self.has_request:
            self.write(events.RejectConnection(status))
        self.end(code, reason)

    def end(self, code: int, reason: str = "") -> None:
        self.ending = self.ending or {"type": "websocket.disconnect", "code": int(code), "reason": reason}
        self.messages.shutdown()

    async def receive(self) -> Message:
        with contextlib.suppress(QUEUE_SHUT_DOWN):
            message: Message = await self.messages.get()
            return message
        assert self.ending
        return self.ending

    async def send(self, message: Message) -> None:
        kind, state = message["type"], self.protocol.state
        headers = [(bytes(name), bytes(value)) for name, value in message.get("headers") or ()]
        if self.ending:
            raise ClientDisconnected("the WebSocket is closed")
        if kind == "websocket.send" and state is ConnectionState.OPEN:
            data = message.get("bytes")
            self.write(events.TextMessage(message["text"]) if data is None else events.BytesMessage(data))
        elif kind == "websocket.close":
            self.close(message.get("code") or NORMAL, message.get("reason") or "", status=403)
        elif kind == "websocket.accept" and state is ConnectionState.CONNECTING:
            self.write(events.AcceptConnection(message.get("subprotocol"), extra_headers=headers))
        elif kind == "websocket.http.response.start" and state is ConnectionState.CONNECTING:
            self.write(events.RejectConnection(message["status"], headers, has_body=True))
        elif kind == "websocket.http.response.body" and state is ConnectionState.REJECTING:
            self.write(events.RejectData(message.get("body", b""), not message.get("more_body")))
            if not message.get("more_body"):
                self.end(ABNORMAL)
        else:
            raise RuntimeError(f"the ASGI message {kind!r} is not expected here")
        await self.drain()

    async def drain(self) -> None:
        """A client that does not read gets as much time as one that does not answer a ping."""
        limit = asyncio.timeout(2 * PING_SECONDS if self.writer.transport.get_write_buffer_size() else None)
        try:
            async with limit:
                await self.writer.drain()
        except OSError as error:
            if limit.expired():
                self.writer.transport.abort()
            self.end(ABNORMAL)
            raise ClientDisconnected("the client has left") from error

    async def read(self) -> bytes:
        """Empty at the end, and if the client does not answer a ping."""
        is_last = False
        while not self.writer.is_closing():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PING_SECONDS):
                    return await self.reader.read(READ_BYTES)
            if is_last:
                break
            # The node limits the time of the handshake.
            is_last = self.protocol.state is not ConnectionState.CONNECTING
            if self.protocol.state is ConnectionState.OPEN:
                self.write(events.Ping())
        return b""

    async def read_frames(self) -> None:
        parts: list[Any] = []
        size = 0
        try:
            while data := await self.read():
                self.protocol.receive_data(data)
                for event in self.protocol.events():
                    if isinstance(event, events.CloseConnection):
                        self.close(event.code, event.reason or "")
                        return
                    if self.ending:
                        continue
                    if isinstance(event, events.Ping):
                        self.write(event.response())
                        await self.drain()
                    elif isinstance(event, events.Message):
                        parts += [event.data] * bool(event.data)
                        if (size := size + len(event.data)) > MESSAGE_BYTES_MAX:
                            self.close(TOO_BIG)
                        elif event.message_finished:
                            content: Message = {"text": "".join(parts)} if isinstance(event, events.TextMessage) else {"bytes": b"".join(parts)}
                            parts, size = [], 0
                            with contextlib.suppress(QUEUE_SHUT_DOWN):
                                await self.messages.put({"type": "websocket.receive", **content})
        except OSError:
            pass
        finally:
            self.end(ABNORMAL)
            self.writer.close()
