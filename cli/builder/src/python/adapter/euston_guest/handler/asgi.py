"""An ASGI 3 server: https://asgi.readthedocs.io/en/latest/specs/www.html"""

import asyncio
import traceback
from contextvars import Context
from typing import Any
from urllib.parse import unquote

from ..protocol import ClientDisconnected
from ..protocol import AsgiApp, Message
from .protocol import Exchange



class AsgiServer:
    def __init__(self, app: AsgiApp) -> None:
        self.app = app
        self.state: dict[str, Any] = {}

    async def start(self, context: Context) -> None:
        """Runs the lifespan's start-up. There is no shutdown, because a sandbox ends without notice."""
        loop = asyncio.get_running_loop()
        started: asyncio.Future[None] = loop.create_future()
        messages: asyncio.Queue[Message] = asyncio.Queue()
        messages.put_nowait({"type": "lifespan.startup"})

        async def send(message: Message) -> None:
            if message["type"] == "lifespan.startup.complete":
                started.set_result(None)
            elif message["type"] == "lifespan.startup.failed":
                started.set_exception(RuntimeError(f"the application's start-up failed: {message.get('message', '')}"))

        async def live() -> None:
            scope = {"type": "lifespan", "asgi": {"version": "3.0", "spec_version": "2.0"}, "state": self.state}
            try:
                await self.app(scope, messages.get, send)
            except Exception:
                # An exception before the start-up's result means that the application has no lifespan.
                if started.done() and not started.exception():
                    traceback.print_exc()
            finally:
                if not started.done():
                    started.set_result(None)

        self.lifespan = context.run(loop.create_task, live())
        await started

    async def handle(self, exchange: Exchange) -> None:
        has_more = True

        async def receive() -> Message:
            nonlocal has_more
            try:
                if has_more:
                    body, has_more = await exchange.read()
                    return {"type": "http.request", "body": body, "more_body": has_more}
                await exchange.ended()
            except ClientDisconnected:
                pass
            return {"type": "http.disconnect"}

        async def send(message: Message) -> None:
            kind = message["type"]
            if kind == "http.response.start":
                exchange.start(message["status"], message.get("headers", ()))
            elif kind == "http.response.body":
                exchange.write(message.get("body", b""), not message.get("more_body"))
                # Also after the last part, since a background task may block the sandbox next.
                await exchange.drain()
            else:
                raise RuntimeError(f"the ASGI message {kind!r} is not supported")

        path, _, query = exchange.target.partition("?")
        scope = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.4"},
            "http_version": "1.1",
            "method": exchange.method,
            "scheme": exchange.scheme,
            "path": unquote(path) if "%" in path else path,
            "raw_path": path.encode(),
            "query_string": query.encode(),
            "root_path": "",
            "headers": exchange.headers,
            "client": (exchange.client, 0),
            "server": exchange.server,
            "state": self.state.copy(),
        }
        await self.app(scope, receive, send)
