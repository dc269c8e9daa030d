"""An ASGI 3 server that behaves like one process of uvicorn: https://asgi.readthedocs.io/en/latest/specs/www.html"""

import asyncio
import contextvars
import socket
from typing import Any
from urllib.parse import unquote

from ..protocol import AsgiApp, Message
from . import upgrades
from .bindings import server
from .exchange import CANCELLED, CURRENT, FULL, OPEN, UNKNOWN_ADDRESS, WRITE_BYTES_MAX, Exchange
from .loop import Loop
from .native import ACCEPT, NATIVE, UPGRADE


class AsgiExchange(Exchange):
    has_received = False
    # The server's set of the exchanges that have sent since it last waited.
    unsettled: set["AsgiExchange"]
    changed: asyncio.Event | None = None

    def notify(self) -> None:
        self.refresh()
        self.wake()

    def wake(self) -> None:
        if self.changed:
            self.changed.set()
            self.changed = None

    async def wait(self) -> None:
        self.changed = self.changed or asyncio.Event()
        await self.changed.wait()

    async def receive(self) -> Message:
        if self.has_received and self.has_more and self.flow is not CANCELLED:
            # A fast upload must not keep the loop for itself.
            await asyncio.sleep(0)
        while not (self.flow is CANCELLED or self.is_complete or self.has_ended):
            if self.has_more or not self.has_received:
                data = self.read() if self.has_more else b""
                if data is None:
                    self.flow = CANCELLED
                    break
                if data or not self.has_more:
                    self.has_received = True
                    return {"type": "http.request", "body": data, "more_body": self.has_more}
            await self.wait()
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        kind = message["type"]
        self.unsettled.add(self)
        if kind == "http.response.start" and self.head is None:
            self.set_head(message["status"], message.get("headers", ()))
            return
        if kind != "http.response.body" or self.head is None or self.is_complete:
            raise RuntimeError(f"the ASGI message {kind!r} is not expected here")
        data, is_last = message.get("body", b""), not message.get("more_body")
        if type(data) is not bytes:
            data = bytes(memoryview(data))
        if is_last and self.flow is OPEN and len(data) <= WRITE_BYTES_MAX and not self.has_ended:
            self.write(data, True)
            self.wake()
            return
        for start in range(0, len(data) or 1, WRITE_BYTES_MAX):
            while self.flow is FULL and not self.has_ended:
                await self.wait()
            if self.flow is OPEN and not self.has_ended:
                self.write(data[start : start + WRITE_BYTES_MAX], is_last and start + WRITE_BYTES_MAX >= len(data))
        self.unsettled.add(self)
        if is_last or self.flow is CANCELLED:
            self.wake()
        if not is_last:
            await asyncio.sleep(0)

    def settle(self) -> None:
        """The application waits: before its body, which otherwise goes out with the head, or after it."""
        if self.is_complete:
            # Background work has no deadline, but stays in the trace.
            self.trace_headers()
            self.release()
        elif self.head and not self.is_started:
            self.write(b"", False)


class Server:
    def __init__(self, app: AsgiApp, loop: Loop, state: dict[str, Any], root_path: str, port: int) -> None:
        self.app, self.loop, self.state, self.root_path, self.port = app, loop, state, root_path, port
        # Requests inherit the variables that the top level has set.
        self.context = contextvars.copy_context()
        self.tasks: dict[AsgiExchange, asyncio.Task[None]] = {}
        self.unsettled: set[AsgiExchange] = set()
        self.stopped: asyncio.Future[None] = loop.create_future()
        self.listeners = loop._selector.listeners
        self.may_accept = True
        self.websockets: dict[asyncio.Task[None], Any] = {}

    async def serve(self, listener: socket.socket | None) -> None:
        """Returns when the container stops, and the requests' background work has ended."""
        self.loop._selector.claim_tokens()
        self.loop._selector.accept = self.accept
        self.listeners[ACCEPT] = self.note_request
        if listener:
            self.listeners[UPGRADE] = lambda: self.loop.call_soon_threadsafe(self.accept_websockets, listener)
        try:
            await self.stopped
        finally:
            self.loop._selector.accept = None
            if listener:
                listener.close()
        for websocket in self.websockets.values():
            websocket.close()
        if self.websockets:
            await asyncio.wait(self.websockets, timeout=upgrades.CLOSE_SECONDS)
        if self.tasks:
            await asyncio.wait(self.tasks.values())

    def accept_websockets(self, listener: socket.socket) -> None:
        # Most applications never need this module and its library.
        from .asgi_websocket import WebSocket

        for connection in () if self.stopped.done() else upgrades.accept_all(listener):
            websocket = WebSocket()
            task = self.loop.create_task(websocket.run(connection, self.app, self.scope), context=self.context.copy())
            self.websockets[task] = websocket
            task.add_done_callback(self.websockets.pop)

    def note_request(self) -> None:
        """The stop of the container is reported in the same way."""
        self.may_accept = True

    def accept(self) -> bool:
        while self.unsettled:
            self.unsettled.pop().settle()
        if not self.may_accept:
            return False
        if NATIVE.is_stopping() and not self.stopped.done():
            self.stopped.set_result(None)
            return True
        if (request := server.accept()) is None:
            self.may_accept = False
            return False
        exchange, context = AsgiExchange(request), self.context.copy()
        context.run(CURRENT.set, exchange)
        self.listeners[exchange.id] = exchange.notify
        task = self.loop.create_task(self.handle(exchange), context=context)
        if not exchange.has_ended:
            self.tasks[exchange] = task
        return True

    async def handle(self, exchange: AsgiExchange) -> None:
        exchange.unsettled, exchange.loop = self.unsettled, self.loop
        try:
            await self.app(self.scope(exchange.request), exchange.receive, exchange.send)
            if not (exchange.is_complete or exchange.flow is CANCELLED):
                raise RuntimeError("the application returned without completing its response")
        except BaseException:
            exchange.log_failure()
        finally:
            self.listeners.pop(exchange.id, None)
            self.tasks.pop(exchange, None)
            self.unsettled.discard(exchange)
            exchange.end()
            exchange.wake()

    def scope(self, request: Any) -> Message:
        path, _, query = request.target.partition("?")
        return {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.3"},
            "http_version": "1.1",
            "method": request.method,
            "scheme": "https" if request.is_https else "http",
            "path": self.root_path + (unquote(path) if "%" in path else path),
            "raw_path": (self.root_path + path).encode(),
            "query_string": query.encode(),
            "root_path": self.root_path,
            "headers": [line.partition(b":")[::2] for line in request.headers.encode("latin-1").split(b"\n")[:-1]],
            "client": (request.peer or UNKNOWN_ADDRESS, 0),
            "server": (UNKNOWN_ADDRESS, self.port),
            "state": self.state.copy(),
        }
