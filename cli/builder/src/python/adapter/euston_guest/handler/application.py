"""Imports the application, and starts the server for its kind."""

import importlib
from contextvars import Context

from ..application import find, is_asgi, log_django_errors
from ..inline import call_inline
from .asgi import AsgiServer
from .protocol import Handler
from .wsgi import WsgiServer


class Application:
    def __init__(self, module: str, attribute: str) -> None:
        self.module = module
        self.attribute = attribute
        # Requests inherit the context variables that the import has set.
        self.context = Context()
        self.server: AsgiServer | WsgiServer | None = None

    def load(self) -> AsgiServer | WsgiServer:
        if self.server is None:
            app = self.context.run(lambda: find(importlib.import_module(self.module), self.attribute))
            self.server = AsgiServer(app) if is_asgi(app) else WsgiServer(app)
            log_django_errors()
        return self.server

    async def start(self) -> Handler:
        server = call_inline(self.load)
        if isinstance(server, AsgiServer):
            await server.start(self.context.copy())
        return server.handle
