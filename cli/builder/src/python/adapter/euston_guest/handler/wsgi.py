"""A WSGI server: PEP 3333."""

import io
import sys
import tempfile
from collections.abc import Callable
from typing import IO, Any
from urllib.parse import unquote_to_bytes

from ..inline import call_inline
from ..protocol import WsgiApp
from .protocol import Exchange

# A larger request body goes to a file.
MEMORY_BYTES_MAX = 1 << 20


class Response:
    """Holds the head back until the first part of the body, so that an error can replace it."""

    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.head: tuple[int, list[tuple[bytes, bytes]]] | None = None
        self.is_started = False

    def start_response(self, status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Callable[[bytes], None]:
        if exc_info and self.is_started:
            raise exc_info[1].with_traceback(exc_info[2])
        if self.head and not exc_info:
            raise RuntimeError("start_response was called twice")
        self.head = int(status[:3]), [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers]
        return self.write

    def write(self, data: bytes, is_last: bool = False) -> None:
        if not self.is_started:
            if self.head is None:
                raise RuntimeError("the application did not call start_response")
            self.exchange.start(*self.head)
            self.is_started = True
        self.exchange.write(data, is_last)


class WsgiServer:
    def __init__(self, app: WsgiApp) -> None:
        self.app = app

    async def handle(self, exchange: Exchange) -> None:
        response = Response(exchange)
        with await read_body(exchange) as body:
            result = call_inline(self.app, environment(exchange, body), response.start_response)
            try:
                parts = call_inline(iter, result)
                while (part := call_inline(next, parts, None)) is not None:
                    if part:
                        response.write(part)
                        await exchange.drain()
                response.write(b"", is_last=True)
                await exchange.drain()
            finally:
                if close := getattr(result, "close", None):
                    call_inline(close)


async def read_body(exchange: Exchange) -> IO[bytes]:
    """Reads the whole body, since synchronous code cannot wait for the host's streams."""
    body: IO[bytes] = io.BytesIO()
    has_more = True
    while has_more:
        part, has_more = await exchange.read()
        body.write(part)
        if isinstance(body, io.BytesIO) and body.tell() > MEMORY_BYTES_MAX:
            memory, body = body, tempfile.TemporaryFile()
            body.write(memory.getbuffer())
    return body


def environment(exchange: Exchange, body: IO[bytes]) -> dict[str, Any]:
    path, _, query = exchange.target.partition("?")
    environ: dict[str, Any] = {
        "REQUEST_METHOD": exchange.method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote_to_bytes(path).decode("latin-1"),
        "QUERY_STRING": query.encode().decode("latin-1"),
        "RAW_URI": exchange.target,
        "SERVER_NAME": exchange.server[0],
        "SERVER_PORT": str(exchange.server[1]),
        "SERVER_PROTOCOL": "HTTP/1.1",
        "REMOTE_ADDR": exchange.client,
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": exchange.scheme,
        "wsgi.input": body,
        "wsgi.input_terminated": True,
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
    for name, value in exchange.headers:
        # X_Real_IP would pass for X-Real-IP.
        if b"_" in name:
            continue
        key = name.decode("latin-1").upper().replace("-", "_")
        if key not in ("CONTENT_TYPE", "CONTENT_LENGTH"):
            key = f"HTTP_{key}"
        text = value.decode("latin-1")
        environ[key] = f"{environ[key]}{'; ' if name == b'cookie' else ','}{text}" if key in environ else text
    if size := body.tell():
        environ["CONTENT_LENGTH"] = str(size)
    body.seek(0)
    return environ
