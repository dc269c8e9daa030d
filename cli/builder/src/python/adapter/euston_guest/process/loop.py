"""The event loop of the ASGI server: asyncio's own, whose selector also takes requests and the node's tokens."""

import asyncio
import os
import select
import selectors
from collections.abc import Callable
from typing import Any

from .native import NATIVE

# While callbacks are ready, the loop looks for I/O and requests once in this many rounds.
BUSY_ROUNDS = 8


class Selector(selectors.PollSelector):
    _selector: Any
    _fd_to_key: dict[int, selectors.SelectorKey]
    # Starts at most one request, and returns whether the loop has new work.
    accept: Callable[[], bool] | None = None
    skipped = accepted = 0

    def __init__(self) -> None:
        super().__init__()
        self.listeners: dict[int, Callable[[], object]] = {}
        self.tokens: int | None = None

    def claim_tokens(self) -> None:
        """Only the ASGI server calls this. A WSGI application may run this loop too, and its server's threads need the tokens."""
        self.tokens = NATIVE.token_descriptor()
        self._selector.register(self.tokens, select.POLLIN)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0 and self.skipped < BUSY_ROUNDS:
            self.skipped += 1
            return []
        self.skipped = 0
        if self.accept and self.accept():
            timeout = 0
            self.accepted += 1
            # The loop has one descriptor of its own.
            if self.accepted % BUSY_ROUNDS and len(self._fd_to_key) == 1:
                return []
        if timeout == 0:
            # This collects the tokens, as a wait does.
            os.sched_yield()
        events = super().select(timeout)
        if self.tokens is None:
            return events
        for token in memoryview(NATIVE.take_tokens()).cast("I"):
            if listener := self.listeners.get(token):
                listener()
        if self.accept and timeout != 0:
            self.accept()
        return events

    def close(self) -> None:
        super().close()
        if self.tokens is not None:
            os.close(self.tokens)


class Loop(asyncio.SelectorEventLoop):
    _selector: Selector

    def __init__(self) -> None:
        super().__init__(Selector())
