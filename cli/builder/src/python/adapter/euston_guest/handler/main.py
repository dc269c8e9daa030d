"""The component's export. componentize-py imports this module during the build."""

import asyncio
import sys
import traceback
from collections.abc import Callable
from typing import Any

from spin_sdk.wit import exports

import euston._backend

from .. import compat
from . import snapshot
from ..compat import archives, missing, storage
from . import http, httpx, threads
from . import services
from .exchange import HostExchange
from .scheduler import SCHEDULER, Call
from .loop import LOOP, REQUEST
from ..protocol import ClientDisconnected
from .protocol import Handler


class HttpHandler(exports.HttpHandler):
    def __init__(self) -> None:
        self.starting: asyncio.Task[Handler] | None = None
        self.handler: Handler | None = None

    def handle(self, request: Any) -> Callable[[Call], None]:  # type: ignore[override]
        """The generated code passes the result to the scheduler's `first_poll`."""
        return lambda call: self.begin(request, call)

    def begin(self, request: Any, call: Call) -> None:
        if self.starting is None:
            SNAPSHOT.resume()
            self.starting = LOOP.create_task(SNAPSHOT.application.start())
        SNAPSHOT.application.context.copy().run(self.spawn, HostExchange(request, call))

    def spawn(self, exchange: HostExchange) -> None:
        REQUEST.set(exchange.call)
        LOOP.create_task(self.serve(exchange))

    async def serve(self, exchange: HostExchange) -> None:
        try:
            if self.handler is None and self.starting:
                self.handler = await self.starting
                # The import may have been in this sandbox, after the context was copied.
                for variable, value in SNAPSHOT.application.context.items():
                    variable.set(value)
            if self.handler:
                await self.handler(exchange)
        except BaseException as error:
            if not (isinstance(error, ClientDisconnected) or exchange.has_lost_client()):
                print(f"{exchange.method} {exchange.target.partition('?')[0]} failed:\n{traceback.format_exc()}", end="", file=sys.stderr)
        try:
            if services.Session.in_transaction:
                services.end_request()
        finally:
            await exchange.close()


SCHEDULER.install()
compat.install({**threads.PATCHES, **http.PATCHES, **httpx.PATCHES, **storage.PATCHES, **missing.PATCHES, **archives.PATCHES})
euston._backend.use(services.HostBackend())
SNAPSHOT = snapshot.take()
