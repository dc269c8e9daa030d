"""Puts `http.client` on wasi:http, and with it urllib, urllib3, requests and their users."""

import io
import ssl
from collections.abc import Iterator
from typing import Any

from .client import ConnectError, ConnectTimeout, Request, send_blocking
from ..wire import PartReader, format_response, parse_request

PROXY_REFUSAL = "proxies are not supported in a sandbox"


def seconds(timeout: object) -> float | None:
    """Each library has an object of its own for the default."""
    return timeout if isinstance(timeout, (int, float)) else None


class HostSocket:
    """Collects one request, and sends it when its response is read."""

    def __init__(self, scheme: str, connection: Any) -> None:
        if connection._tunnel_host:
            raise ConnectError(PROXY_REFUSAL)
        if getattr(connection, "cert_file", None):
            raise ssl.SSLError("client certificates are not supported in a sandbox")
        self.scheme = scheme
        host = connection.host if connection.host.isascii() else connection.host.encode("idna").decode()
        self.authority = f"[{host}]" if ":" in host and not host.startswith("[") else host
        if connection.port not in (None, connection.default_port):
            self.authority += f":{connection.port}"
        self.connect_timeout = self.read_timeout = seconds(connection.timeout)
        self.written = bytearray()

    def settimeout(self, timeout: object) -> None:
        self.read_timeout = seconds(timeout)

    def sendall(self, data: bytes) -> None:
        self.written += data

    def makefile(self, *_mode: object) -> io.BufferedReader:
        return io.BufferedReader(PartReader(self.exchange()))

    def exchange(self) -> Iterator[bytes]:
        method, target, headers, content = parse_request(bytes(self.written))
        self.written.clear()
        if "://" in target.partition("?")[0] and not target.startswith("/"):
            raise ConnectError(PROXY_REFUSAL)
        request = Request(method, self.scheme, self.authority, target, headers, self.connect_timeout, self.read_timeout)
        yield from format_response(method, *send_blocking(request, [content]))

    def close(self) -> None:
        """The response's file outlives the socket."""


def patch_connections(module: Any) -> None:
    def connect(self: Any) -> None:
        self.sock = HostSocket("http", self)

    def connect_securely(self: Any) -> None:
        self.sock = HostSocket("https", self)
        self.is_verified = True

    module.HTTPConnection.connect, module.HTTPSConnection.connect = connect, connect_securely


def patch_urllib(module: Any) -> None:
    """A connection fails only when the response is read, where urllib does not expect that."""
    do_open = module.AbstractHTTPHandler.do_open

    def open_or_fail(*args: Any, **options: Any) -> Any:
        try:
            return do_open(*args, **options)
        except (ConnectError, ConnectTimeout, ssl.SSLError) as error:
            raise module.URLError(error) from None

    module.AbstractHTTPHandler.do_open = open_or_fail


PATCHES = {"http.client": patch_connections, "urllib3.connection": patch_connections, "urllib.request": patch_urllib}
