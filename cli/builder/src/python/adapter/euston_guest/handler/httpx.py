"""Puts the default transports of httpx, and of its fork httpx2, on wasi:http."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Iterator
from typing import Any

from .client import ConnectError, ConnectTimeout, Request, send, send_blocking
from .loop import LOOP

ERRORS: list[tuple[Any, str]] = [
    (ConnectTimeout, "ConnectTimeout"),
    (TimeoutError, "ReadTimeout"),
    ((ConnectError, ssl.SSLError), "ConnectError"),
    (OSError, "ReadError"),
]


def patch(httpx: Any) -> None:
    def translate(error: OSError) -> Any:
        return getattr(httpx, next(name for kind, name in ERRORS if isinstance(error, kind)))(str(error))

    def convert(request: Any) -> Request:
        url, timeout = request.url, request.extensions.get("timeout", {})
        if url.scheme not in ("http", "https"):
            raise httpx.UnsupportedProtocol(f"the URL {str(url)!r} does not begin with http:// or https://")
        address = url.scheme, url.netloc.decode(), url.raw_path.decode()
        return Request(request.method, *address, request.headers.raw, timeout.get("connect"), timeout.get("read"))

    class Stream(httpx.SyncByteStream, httpx.AsyncByteStream):  # type: ignore[misc]
        def __init__(self, parts: Any) -> None:
            self.parts = parts

        def __iter__(self) -> Iterator[bytes]:
            try:
                for part in self.parts:
                    yield part
            except OSError as error:
                raise translate(error) from error

        async def __aiter__(self) -> AsyncIterator[bytes]:
            try:
                if isinstance(self.parts, Iterator):
                    for part in self.parts:
                        yield part
                else:
                    async for part in self.parts:
                        yield part
            except OSError as error:
                raise translate(error) from error

        def close(self) -> None:
            self.parts = iter(())

        async def aclose(self) -> None:
            self.close()

    def respond(status: int, headers: Any, parts: Any) -> Any:
        return httpx.Response(status, headers=headers, stream=Stream(parts), extensions={"http_version": b"HTTP/1.1"})

    def initialize(_self: Any, verify: object = True, cert: object = None, *_args: Any, **options: Any) -> None:
        if cert or options.get("proxy") or options.get("uds"):
            raise httpx.TransportError("client certificates, proxies and Unix sockets are not supported in a sandbox")

    def handle_request(_self: Any, request: Any) -> Any:
        try:
            return respond(*send_blocking(convert(request), request.stream))
        except OSError as error:
            raise translate(error) from error

    async def handle_async_request(_self: Any, request: Any) -> Any:
        try:
            if asyncio.get_running_loop() is not LOOP:
                return respond(*send_blocking(convert(request), [part async for part in request.stream]))
            has_content = "content-length" in request.headers or "transfer-encoding" in request.headers
            return respond(*await send(convert(request), request.stream if has_content else None))
        except OSError as error:
            raise translate(error) from error

    httpx.HTTPTransport.handle_request = handle_request
    httpx.AsyncHTTPTransport.handle_async_request = handle_async_request
    # The node keeps the connections, so a transport has no pool to open or close.
    for transport, base, methods in (
        (httpx.HTTPTransport, httpx.BaseTransport, ("__enter__", "__exit__", "close")),
        (httpx.AsyncHTTPTransport, httpx.AsyncBaseTransport, ("__aenter__", "__aexit__", "aclose")),
    ):
        transport.__init__ = initialize
        for method in methods:
            setattr(transport, method, getattr(base, method))


PATCHES = {"httpx": patch, "httpx2": patch}
