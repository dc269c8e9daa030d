"""One request and its response. No method waits."""

import sys
import traceback
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from typing import Any

from .bindings import server
from .headers import format_headers, parse_headers

OPEN, FULL, CANCELLED = server.Flow.OPEN, server.Flow.FULL, server.Flow.CANCELLED
WRITE_BYTES_MAX = 256 << 10
UNKNOWN_ADDRESS = "0.0.0.0"


class Exchange:
    flow = OPEN
    head: tuple[int, str] | None = None
    is_started = False
    is_complete = False
    is_released = False
    has_ended = False
    # The event loop of an ASGI request.
    loop: Any = None
    # Its unfinished work in thread pools.
    jobs = 0
    # For each of its open transactions, the function that rolls it back.
    transactions: tuple[Callable[[], None], ...] = ()
    trace: str | None = None

    def __init__(self, request: Any) -> None:
        self.request = request
        self.id: int = request.id
        self.has_more: bool = request.has_body

    def set_head(self, status: int, headers: Iterable[tuple[str, str]]) -> None:
        if not 200 <= status <= 999:
            raise ValueError(f"{status} is not the status of a final response")
        self.head = int(status), format_headers(headers)

    def write(self, data: bytes, is_last: bool) -> None:
        """Needs a head, an open flow, and at most WRITE_BYTES_MAX."""
        if self.is_started:
            self.flow = server.write(self.id, data, is_last)
        elif self.head:
            self.is_started = True
            self.flow = server.respond(self.id, *self.head, data, is_last)
        else:
            raise RuntimeError("the application has not started its response")
        self.is_complete = is_last

    def read(self) -> bytes | None:
        """Empty at the body's end, and if nothing has arrived. None if it broke off."""
        chunk = server.read(self.id)
        if chunk is None:
            return None
        self.has_more = not chunk.is_last
        data: bytes = chunk.data
        return data

    def refresh(self) -> None:
        self.flow = server.status(self.id)

    def trace_headers(self) -> list[list[str]]:
        if self.trace is None:
            self.trace = "" if self.is_released else server.trace_headers(self.id)
        return parse_headers(self.trace)

    def log_failure(self) -> None:
        print(f"{self.request.method} {self.request.target.partition('?')[0]} failed:\n{traceback.format_exc()}", end="", file=sys.stderr)

    def release(self) -> None:
        if not self.is_released:
            self.is_released = True
            server.finish(self.id)

    def abandon_transactions(self) -> None:
        try:
            for roll_back in self.transactions:
                roll_back()
        except Exception:
            self.log_failure()

    def end(self) -> None:
        """Call this when the application has returned."""
        self.has_ended = True
        if self.transactions:
            self.abandon_transactions()
        if not self.is_started:
            self.head = 500, "content-type:text/plain; charset=utf-8\n"
            self.write(b"Internal Server Error", True)
        self.release()


# None at the top level, in the lifespan and in their tasks.
CURRENT: ContextVar[Exchange | None] = ContextVar("euston.exchange", default=None)


def trace_headers() -> list[list[str]]:
    exchange = CURRENT.get()
    return exchange.trace_headers() if exchange else []
