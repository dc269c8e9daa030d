"""Lets an event loop continue while one of its own callbacks waits for another request's transaction."""

import asyncio
import sys
from collections.abc import Callable
from typing import Any

from ..inline import call_inline
from .exchange import CURRENT, Exchange

# Each nested wait keeps a request's frames on the stack.
NESTING_MAX = 4
FRAMES_PER_NESTING = 250
# The transaction may end in another thread.
CHECK_SECONDS = 0.005
depth = 0


def run_loop_until(condition: Callable[[], object], timeout: float, awaited: Exchange | None) -> bool:
    """Runs the caller's loop until `condition` holds. It accepts no request meanwhile.

    The caller cannot continue before the waits above it on the stack have ended. So if it has a transaction,
    which they might wait for, or if the stack is deep, the tasks of requests other than `awaited` are held back.
    """
    loop: Any = asyncio.get_running_loop()
    caller, deadline = CURRENT.get(), loop.time() + timeout
    is_exclusive = depth >= NESTING_MAX or bool(caller and caller.transactions)
    interrupted = len(loop._ready)
    held: list[asyncio.Handle] = []

    def run() -> None:
        asyncio._set_running_loop(loop)
        while not condition() and loop.time() < deadline:
            for _ in range(len(loop._ready) * is_exclusive):
                handle = loop._ready.popleft()
                is_step = isinstance(getattr(handle._callback, "__self__", None), asyncio.Task)
                (held if is_step and handle._context.get(CURRENT) not in (None, awaited) else loop._ready).append(handle)
            timer = loop.call_later(CHECK_SECONDS, int)
            loop._run_once()
            timer.cancel()

    accept, loop._selector.accept = getattr(loop._selector, "accept", None), None
    descend(1)
    try:
        call_inline(run)
    finally:
        descend(-1)
        loop._selector.accept = accept
        # The interrupted round takes as many callbacks as it has counted.
        filler = asyncio.Handle(int, (), loop)
        filler.cancel()
        loop._ready.extendleft([*reversed(held), *[filler] * interrupted])
    return bool(condition())


def descend(levels: int) -> None:
    global depth
    depth += levels
    sys.setrecursionlimit(sys.getrecursionlimit() + levels * FRAMES_PER_NESTING)
