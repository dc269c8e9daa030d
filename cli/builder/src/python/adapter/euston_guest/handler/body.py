"""The bodies of wasi:http 0.3. Callbacks move the data, so a task may be cancelled at any point."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

import componentize_py_runtime as runtime
from componentize_py_types import Err, Ok
from spin_sdk import wit
from spin_sdk.wit.imports import wasi_http_types_0_3_0 as types

from .scheduler import DROPPED, SCHEDULER

READ_BYTES = 64 << 10
WRITE_BYTES_MAX = 256 << 10
# wasi:http rejects these, because the host manages connections.
HOST_HEADERS = frozenset(b"connection keep-alive proxy-authenticate proxy-authorization proxy-connection transfer-encoding upgrade host http2-settings".split())
SUCCESS = Ok(None)

new_trailers = wit.result_option_wasi_http_types_0_3_0_fields_wasi_http_types_0_3_0_error_code_future
new_outcome = wit.result_unit_wasi_http_types_0_3_0_error_code_future


def new_fields(fields: Any, headers: Iterable[tuple[bytes, bytes]]) -> Any:
    """Creates an instance of `fields`, the class of either version of wasi:http."""
    entries = [(name.decode("latin-1"), bytes(value.strip())) for name, value in headers if name.lower() not in HOST_HEADERS]
    try:
        return fields.from_list(entries)
    except Err as error:
        raise ValueError(f"one of the headers {[name for name, _ in entries]} is invalid: {error.value}") from None


def take(end: Any) -> tuple[int, int]:
    """Takes over the handle of a stream or future, so that no finalizer drops it during an operation."""
    end.finalizer.detach()
    return end.type_, end.handle


def write_future(end: tuple[int, int], value: object, done: Callable[[], None] | None = None) -> None:
    def written(_outcome: object) -> None:
        runtime.future_drop_writable(*end)
        if done:
            done()

    SCHEDULER.watch(runtime.future_write(*end, value), written)


class BodyWriter:
    """`ends` are the arguments of a new request or response. Call `finish` in every case."""

    def __init__(self, has_content: bool) -> None:
        writer, reader = wit.byte_stream() if has_content else (None, None)
        trailers_writer, trailers_reader = new_trailers(lambda: SUCCESS)
        self.ends = reader, trailers_reader
        self.stream = take(writer) if writer else None
        self.trailers = take(trailers_writer)
        self.parts: deque[bytes] = deque()
        self.outcome: object = None
        self.is_busy = False
        # Whether the reader has left early.
        self.is_dropped = False
        self.is_complete = False
        self.changed = asyncio.Event()

    def write(self, data: bytes) -> None:
        if self.stream and data and not self.is_dropped:
            self.parts.extend(bytes(data[at : at + WRITE_BYTES_MAX]) for at in range(0, len(data), WRITE_BYTES_MAX))
            self.advance()

    def finish(self, error: str | None = None) -> None:
        """Ends the body. With an error, its reader sees that it is incomplete."""
        if self.outcome is None:
            self.outcome = SUCCESS if error is None else Err(types.ErrorCode_InternalError(error))
            self.advance()

    async def drain(self) -> None:
        while self.is_busy:
            self.changed.clear()
            await self.changed.wait()

    async def ended(self) -> None:
        while not (self.is_complete or self.is_dropped):
            self.changed.clear()
            await self.changed.wait()

    def advance(self) -> None:
        while self.parts and self.stream and not self.is_busy:
            operation = runtime.stream_write(*self.stream, self.parts[0])
            if type(operation) is Ok:
                self.count(*operation.value)
            else:
                self.is_busy = True
                SCHEDULER.watch(operation, self.written)
        if self.is_busy:
            return
        if self.outcome is None or self.is_complete:
            self.changed.set()
            return
        self.is_busy = True
        if self.stream:
            runtime.stream_drop_writable(*self.stream)
            self.stream = None
        write_future(self.trailers, self.outcome, self.completed)

    def count(self, code: int, size: int) -> None:
        part = self.parts.popleft()
        if code == DROPPED:
            self.is_dropped = True
            self.parts.clear()
        elif size < len(part):
            self.parts.appendleft(part[size:])

    def written(self, outcome: tuple[int, int]) -> None:
        self.is_busy = False
        self.count(*outcome)
        self.advance()

    def completed(self) -> None:
        self.is_busy, self.is_complete = False, True
        self.changed.set()


class BodyReader:
    """The body of a request or response, which it consumes. `fail` makes an exception of an error code."""

    def __init__(self, message: Any, fail: Callable[[object], Exception]) -> None:
        writer, reader = new_outcome(lambda: SUCCESS)
        self.stream, self.trailers = type(message).consume_body(message, reader)
        write_future(take(writer), SUCCESS)
        self.fail = fail
        self.data = b""
        self.is_busy = False
        self.is_drained = False
        self.outcome: Any = None
        self.changed = asyncio.Event()

    async def read(self) -> bytes:
        """Returns nothing at the end."""
        while not self.data and self.outcome is None:
            if self.is_busy:
                self.changed.clear()
                await self.changed.wait()
                continue
            # The callback keeps this object, and with it the handles, until the operation is over.
            self.is_busy = True
            if self.is_drained:
                SCHEDULER.watch(runtime.future_read(self.trailers.type_, self.trailers.handle), self.ended)
            else:
                SCHEDULER.watch(runtime.stream_read(self.stream.type_, self.stream.handle, READ_BYTES), self.received)
        data, self.data = self.data, b""
        if not data and type(self.outcome) is not Ok:
            raise self.fail(self.outcome.value)
        return data

    def received(self, outcome: tuple[int, bytes]) -> None:
        code, self.data = outcome
        self.is_busy, self.is_drained = False, code == DROPPED
        self.changed.set()

    def ended(self, outcome: object) -> None:
        self.is_busy, self.outcome = False, outcome
        self.changed.set()
