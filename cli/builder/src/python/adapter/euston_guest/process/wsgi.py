"""A WSGI server (PEP 3333) like one worker of gunicorn, with one thread or several."""

import functools
import io
import os
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import unquote_to_bytes

from ..phase import warn
from ..protocol import ClientDisconnected, WsgiApp
from ..wire import PartReader
from .bindings import server
from .exchange import CANCELLED, CURRENT, FULL, UNKNOWN_ADDRESS, WRITE_BYTES_MAX, Exchange
from .headers import parse_headers
from .native import ACCEPT, NATIVE


class WsgiExchange(Exchange):
    # What remains of the response's Content-Length.
    unsent: int | None = None

    def start_response(self, status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Callable[[bytes], None]:
        if exc_info and self.is_started:
            raise exc_info[1].with_traceback(exc_info[2])
        if self.head and not exc_info:
            raise RuntimeError("start_response was called twice")
        self.set_head(int(status[:3]), headers)
        self.unsent = None
        for name, value in headers:
            if name.lower() == "content-length":
                self.unsent = int(value)
        return self.send

    def send(self, data: bytes, is_last: bool = False) -> None:
        if not isinstance(data, bytes):
            raise TypeError(f"a response consists of bytes, not {type(data).__name__}")
        if self.is_complete:
            return
        if self.unsent is not None:
            data = data[: self.unsent]
            self.unsent -= len(data)
            is_last = is_last or self.unsent == 0
        for start in range(0, len(data) or is_last, WRITE_BYTES_MAX):
            while self.flow is FULL:
                # A wait for the request's body may have taken the token since the last write.
                self.refresh()
                if self.flow is FULL:
                    NATIVE.wait_for_token(self.id)
            if self.flow is CANCELLED:
                raise ClientDisconnected("the client has left")
            self.write(data[start : start + WRITE_BYTES_MAX], is_last and start + WRITE_BYTES_MAX >= len(data))

    def next_part(self) -> bytes:
        while self.has_more:
            data = self.read()
            if data is None:
                raise ClientDisconnected("the request's body broke off")
            if data:
                return data
            if self.has_more:
                NATIVE.wait_for_token(self.id)
        return b""

    def run(self, app: WsgiApp, base: dict[str, Any]) -> None:
        try:
            result = app(self.environment(base), self.start_response)
            try:
                for part in result:
                    self.send(part)
                self.send(b"", is_last=True)
            finally:
                if close := getattr(result, "close", None):
                    close()
        except ClientDisconnected:
            pass
        except BaseException as error:
            # The handler of SIGTERM may exit. A view that does fails only its request, as under gunicorn.
            if NATIVE.is_stopping() and not isinstance(error, Exception):
                raise
            self.log_failure()
        finally:
            self.end()
            NATIVE.drop_token(self.id)

    def environment(self, base: dict[str, Any]) -> dict[str, Any]:
        request = self.request
        path, _, query = request.target.partition("?")
        path = path.removeprefix(base["SCRIPT_NAME"])
        parts: Iterator[bytes] = iter(self.next_part, b"")
        environ = {
            **base,
            "REQUEST_METHOD": request.method,
            "PATH_INFO": path if path.isascii() and "%" not in path else unquote_to_bytes(path).decode("latin-1"),
            "QUERY_STRING": query.encode().decode("latin-1"),
            "RAW_URI": request.target,
            "REMOTE_ADDR": request.peer or UNKNOWN_ADDRESS,
            "wsgi.url_scheme": "https" if request.is_https else "http",
            "wsgi.input": io.BufferedReader(PartReader(parts)) if self.has_more else io.BytesIO(),
        }
        for name, value in parse_headers(request.headers):
            if key := variable_of(name):
                environ[key] = f"{environ[key]}{'; ' if name == 'cookie' else ','}{value}" if key in environ else value
        return environ


@functools.lru_cache(maxsize=128)
def variable_of(header: str) -> str | None:
    # X_Real_IP would pass for X-Real-IP.
    if "_" in header:
        return None
    key = header.upper().replace("-", "_")
    return key if key in ("CONTENT_TYPE", "CONTENT_LENGTH") else f"HTTP_{key}"


class Server:
    """The main thread serves too. The others start when all existing ones are busy."""

    def __init__(self, app: WsgiApp, port: int, threads: int) -> None:
        self.app, self.threads_max = app, threads
        self.threads, self.idle = 1, 0
        self.is_closed = False
        self.base = {
            "SCRIPT_NAME": os.environ.get("SCRIPT_NAME", ""),
            "SERVER_NAME": UNKNOWN_ADDRESS,
            "SERVER_PORT": str(port),
            "SERVER_PROTOCOL": "HTTP/1.1",
            "wsgi.version": (1, 0),
            "wsgi.input_terminated": True,
            "wsgi.errors": sys.stderr,
            "wsgi.multithread": threads > 1,
            "wsgi.multiprocess": True,
            "wsgi.run_once": False,
        }

    def serve(self) -> None:
        """Each thread runs this, until the container stops."""
        try:
            while not (self.is_closed or NATIVE.is_stopping()):
                if (request := server.accept()) is None:
                    self.idle += 1
                    NATIVE.wait_for_token(ACCEPT)
                    self.idle -= 1
                    continue
                if self.threads_max > 1:
                    self.hand_over()
                exchange = WsgiExchange(request)
                CURRENT.set(exchange)
                exchange.run(self.app, self.base)
                CURRENT.set(None)
        finally:
            self.is_closed = True
            NATIVE.post_token(ACCEPT)

    def hand_over(self) -> None:
        """The node reports a request only after `accept` has found none, so another thread has to call that."""
        NATIVE.post_token(ACCEPT)
        if self.idle or self.threads >= self.threads_max:
            return
        self.threads += 1
        try:
            threading.Thread(target=self.serve, name=f"wsgi-{self.threads}").start()
        except RuntimeError as error:
            self.threads -= 1
            warn(f"fewer requests than `threads` run at once: {error}")
