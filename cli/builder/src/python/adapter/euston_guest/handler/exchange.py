"""An incoming request and its response."""

import asyncio
from collections.abc import Iterable
from typing import Any

from spin_sdk.wit.imports import wasi_http_types_0_3_0 as types

from .loop import LOOP
from ..protocol import ClientDisconnected
from .body import BodyReader, BodyWriter, new_fields
from .scheduler import Call

METHODS = {getattr(types, f"Method_{name.title()}"): name for name in "GET HEAD POST PUT DELETE CONNECT OPTIONS TRACE PATCH".split()}
STATUSES_WITHOUT_BODY = (204, 304)
ERROR_HEADERS = [(b"content-type", b"text/plain; charset=utf-8")]


class HostExchange:
    """Implements `protocol.Exchange`."""

    def __init__(self, request: Any, call: Call) -> None:
        self.request, self.call = request, call
        method = request.get_method()
        self.method: str = METHODS.get(type(method)) or method.value
        self.target: str = request.get_path_with_query() or "/"
        authority: str = request.get_authority() or ""
        self.headers = [(name.encode(), value) for name, value in request.get_headers().copy_all() if name != "host"]
        self.headers.append((b"host", authority.encode()))

        # wasi:http tells neither the client's address nor its scheme, but the gateway does.
        known = dict(self.headers)
        self.scheme = "https" if known.get(b"x-forwarded-proto") == b"https" else "http"
        self.client = known.get(b"x-real-ip", b"0.0.0.0").decode("latin-1")
        host, _, port = authority.rpartition(":")
        self.server = (host, int(port)) if host and port.isdecimal() else (authority, 443 if self.scheme == "https" else 80)

        length = known.get(b"content-length", b"0" if self.method in ("GET", "HEAD") else b"")
        self.unread = int(length) if length.isdigit() else None
        self.reader: BodyReader | None = None
        self.writer: BodyWriter | None = None
        self.started: asyncio.Event | None = None

    async def read(self) -> tuple[bytes, bool]:
        if self.unread == 0:
            return b"", False
        if self.reader is None:
            self.reader = BodyReader(self.request, lambda code: ClientDisconnected(f"the request's body broke off: {code}"))
        data = await self.reader.read()
        if self.unread is not None:
            self.unread -= len(data)
        return data, bool(data) and self.unread != 0

    def start(self, status: int, headers: Iterable[tuple[bytes, bytes]]) -> None:
        if self.writer:
            raise RuntimeError("the response has already started")
        if not 200 <= status <= 999:
            raise ValueError(f"{status} is not the status of a final response")
        if status in STATUSES_WITHOUT_BODY:
            headers = [header for header in headers if header[0].lower() != b"content-length"]
        fields = new_fields(types.Fields, headers)
        self.writer = BodyWriter(self.method != "HEAD" and status not in STATUSES_WITHOUT_BODY)
        response, _ = types.Response.new(fields, *self.writer.ends)
        if status != 200:
            response.set_status_code(int(status))
        self.call.respond(response)
        if self.started:
            self.started.set()

    def write(self, data: bytes, is_last: bool) -> None:
        writer = self.writer
        if writer is None or writer.outcome is not None:
            raise RuntimeError("the response has not started, or is complete")
        if writer.is_dropped and not is_last:
            raise ClientDisconnected("the client has left")
        writer.write(data)
        if is_last:
            writer.finish()

    async def drain(self) -> None:
        # Another loop blocks the sandbox, so nothing could move.
        if self.writer and self.writer.is_busy and asyncio.get_running_loop() is LOOP:
            await self.writer.drain()

    async def ended(self) -> None:
        if self.writer is None:
            self.started = self.started or asyncio.Event()
            await self.started.wait()
        if self.writer:
            await self.writer.ended()

    def has_lost_client(self) -> bool:
        return self.writer is not None and self.writer.is_dropped

    async def close(self) -> None:
        """Fails a response that the application has not completed."""
        if self.writer is None:
            self.start(500, ERROR_HEADERS)
            self.write(b"Internal Server Error", True)
        elif self.writer.outcome is None:
            self.writer.finish("the application did not complete its response")
        await self.drain()
        self.request = self.reader = None
        self.unread = 0
