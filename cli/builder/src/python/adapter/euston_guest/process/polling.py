"""`select` and `poll`, whose waits let threads and signal handlers run."""

import math
import selectors
from select import POLLIN, POLLOUT, poll, select
from typing import Any

from .reactor import REACTOR
from .scheduler import SCHEDULER, Cause, Events


def must_yield() -> bool:
    return bool(SCHEDULER.pending or SCHEDULER.running) or REACTOR.can_interrupt()


def wait_for_events(poller: Any, timeout: float | None) -> bool:
    return SCHEDULER.wait(Cause.SOCKET, lambda: poller.poll(0), math.inf if timeout is None else timeout, poller)


class Poll:
    def __init__(self) -> None:
        self.poller = poll()
        self.descriptors: set[int] = set()
        self.modify = self.poller.modify

    def register(self, file: Any, events: int = POLLIN | POLLOUT) -> None:
        self.poller.register(file, events)
        self.descriptors.add(file if isinstance(file, int) else file.fileno())

    def unregister(self, file: Any) -> None:
        self.poller.unregister(file)
        self.descriptors.discard(file if isinstance(file, int) else file.fileno())

    def poll(self, milliseconds: float | None = None) -> Events:
        timeout = math.inf if milliseconds is None or milliseconds < 0 else milliseconds / 1000
        if not self.descriptors:
            SCHEDULER.wait(Cause.SLEEP, bool, timeout)
            return []
        if timeout and must_yield():
            wait_for_events(self.poller, timeout)
            milliseconds = 0
        return self.poller.poll(milliseconds)


def yielding_select(readers: Any, writers: Any, failing: Any, timeout: float | None = None, /) -> Any:
    """libc refuses the third list. It reports out-of-band data, which WASI's sockets do not have."""
    if timeout is not None and timeout < 0:
        raise ValueError("timeout must be non-negative")
    readers, writers, waiter = list(readers), list(writers), Poll()
    if timeout != 0 and (must_yield() or not (readers or writers)):
        for file in readers + writers:
            waiter.register(file, POLLIN * (file in readers) | POLLOUT * (file in writers))
        waiter.poll(None if timeout is None else timeout * 1000)
        timeout = 0
    return select(readers, writers, [], timeout) if readers or writers else ([], [], [])


def patch_select(module: Any) -> None:
    # A built-in function does not become a method in a class.
    module.select, module.poll = staticmethod(yielding_select), Poll
    selectors.SelectSelector._select, selectors.PollSelector._selector_cls = module.select, Poll  # type: ignore[attr-defined]


PATCHES = {"select": patch_select}
