"""Outgoing HTTP. Blocking calls use wasi:http 0.2, because synchronous code cannot wait for 0.3."""

import re
import ssl
import weakref
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from componentize_py_types import Err, Ok
from spin_sdk.wit.imports import wasi_http_client_0_3_0 as client
from spin_sdk.wit.imports import wasi_http_outgoing_handler_0_2_6 as blocking_client
from spin_sdk.wit.imports import wasi_http_types_0_2_6 as blocking_types
from spin_sdk.wit.imports import wasi_http_types_0_3_0 as types
from spin_sdk.wit.imports import wasi_io_poll_0_2_6 as poll
from spin_sdk.wit.imports import wasi_io_streams_0_2_6 as streams

from .loop import LOOP
from ..phase import require_sandbox
from .body import READ_BYTES, BodyReader, BodyWriter, new_fields

Headers = list[tuple[bytes, bytes]]

TIMEOUT_SECONDS_MAX = 86_400
UNREACHABLE = ("Dns", "Destination", "ConnectionRefused", "ConnectionLimit", "HttpRequestDenied")


class ConnectError(ConnectionError):
    """The request was not sent."""


class ConnectTimeout(TimeoutError):
    """The request was not sent."""


@dataclass
class Request:
    method: str
    scheme: str
    authority: str
    target: str
    headers: Headers
    connect_timeout: float | None
    read_timeout: float | None

    def fail(self, code: object) -> OSError:
        """The exception for an error code of wasi:http."""
        kind = type(code).__name__.removeprefix("ErrorCode_")
        detail = getattr(code, "value", code)
        words = detail if isinstance(detail, str) else re.sub("(?<!^)(?=[A-Z])", " ", kind).lower()
        message = f"{self.scheme}://{self.authority}: {words}"
        if kind.startswith("Tls"):
            advice = "the node verifies every certificate, and trusts a private CA that the pod's SSL_CERT_FILE names"
            return ssl.SSLCertVerificationError(f"{message}; {advice}")
        if kind.endswith("Timeout"):
            return ConnectTimeout(message) if kind in ("ConnectionTimeout", "DnsTimeout") else TimeoutError(message)
        return ConnectError(message) if kind.startswith(UNREACHABLE) else ConnectionError(message)

    def options(self, version: Any) -> Any:
        options = version.RequestOptions()
        options.set_connect_timeout(nanoseconds(self.connect_timeout))
        options.set_first_byte_timeout(nanoseconds(self.read_timeout))
        options.set_between_bytes_timeout(nanoseconds(self.read_timeout))
        return options

    def address(self, version: Any, outgoing: Any) -> None:
        known = getattr(version, f"Method_{self.method.title()}", None) if self.method != "OTHER" else None
        try:
            outgoing.set_method(known() if known else version.Method_Other(self.method))
            outgoing.set_scheme(version.Scheme_Https() if self.scheme == "https" else version.Scheme_Http())
            outgoing.set_authority(self.authority)
            outgoing.set_path_with_query(self.target)
        except Err:
            raise ConnectError(f"{self.scheme}://{self.authority}: invalid method or URL") from None


def nanoseconds(seconds: float | None) -> int | None:
    return None if seconds is None else int(min(max(seconds, 0), TIMEOUT_SECONDS_MAX) * 1e9)


def encode(entries: list[tuple[str, bytes]]) -> Headers:
    return [(name.encode(), value) for name, value in entries]


async def send(request: Request, content: AsyncIterable[bytes] | None) -> tuple[int, Headers, AsyncIterator[bytes]]:
    """Needs the shared loop."""
    fields = new_fields(types.Fields, request.headers)
    writer = BodyWriter(content is not None)
    outgoing, _ = types.Request.new(fields, *writer.ends, request.options(types))
    failures: list[Exception] = []

    async def upload() -> None:
        try:
            if content is not None:
                async for part in content:
                    writer.write(part)
                    await writer.drain()
                    if writer.is_dropped:
                        break
            writer.finish()
        except Exception as error:
            failures.append(error)

    uploading = LOOP.create_task(upload())
    uploading.add_done_callback(lambda _: writer.finish("the upload was abandoned"))
    try:
        request.address(types, outgoing)
        response = await client.send(outgoing)
    except BaseException as error:
        uploading.cancel()
        if isinstance(error, Err):
            raise failures[0] if failures else request.fail(error.value) from None
        raise
    status, headers = response.get_status_code(), encode(response.get_headers().copy_all())
    return status, headers, parts(BodyReader(response, request.fail))


async def parts(reader: BodyReader) -> AsyncIterator[bytes]:
    while part := await reader.read():
        yield part


def send_blocking(request: Request, content: Iterable[bytes]) -> tuple[int, Headers, "BlockingBody"]:
    require_sandbox("sends an HTTP request")
    outgoing = blocking_types.OutgoingRequest(new_fields(blocking_types.Fields, request.headers))
    request.address(blocking_types, outgoing)
    body = outgoing.body()
    try:
        with blocking_client.handle(outgoing, request.options(blocking_types)) as pending, pending.subscribe() as arrival:
            upload_blocking(body, content, arrival)
            arrival.block()
            result: Any = pending.get()
    except Err as error:
        raise request.fail(error.value) from None
    if type(result.value) is not Ok:
        raise request.fail(result.value.value)
    with result.value.value as response:
        return response.status(), encode(response.headers().entries()), BlockingBody(response.consume(), request)


def upload_blocking(body: Any, content: Iterable[bytes], arrival: Any) -> None:
    """Stops early if the server refuses the body, or the request fails. The response then tells why."""
    try:
        with body.write() as stream, stream.subscribe() as room:
            for part in content:
                rest = memoryview(part)
                while rest:
                    if size := stream.check_write():
                        stream.write(bytes(rest[:size]))
                        rest = rest[size:]
                    elif poll.poll([room, arrival]) == [1]:
                        return
        blocking_types.OutgoingBody.finish(body, None)
    except Err:
        pass


class BlockingBody(Iterator[bytes]):
    def __init__(self, body: Any, request: Request) -> None:
        self.stream, self.request = body.stream(), request
        # The host traps if a body is dropped before its stream, and the garbage collector keeps no order.
        self.close = weakref.finalize(self, drop_in_order, self.stream, body)

    def __next__(self) -> bytes:
        try:
            while self.close.alive:
                if part := self.stream.blocking_read(READ_BYTES):
                    return bytes(part)
        except Err as error:
            self.close()
            if isinstance(error.value, streams.StreamError_LastOperationFailed):
                with error.value.value as cause:
                    raise self.request.fail(blocking_types.http_error_code(cause) or cause.to_debug_string()) from None
        raise StopIteration


def drop_in_order(*resources: Any) -> None:
    for resource in resources:
        resource.__exit__(None, None, None)
