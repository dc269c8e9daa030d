"""Runs the work of threads on the only real one. Each request has a logical thread, with its own thread-local data."""

import asyncio
import contextvars
import itertools
import math
from asyncio import events
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from ..loop import call_inline
from .exchange import CURRENT, Exchange

T = TypeVar("T")

CALLS_PER_TURN = 8
# How long synchronous code waits for that of another request to return, in steps.
TURN_STEPS, TURN_STEP_SECONDS = 50, 0.02
IDENTS = itertools.count(1 << 32)
CALLS = itertools.count(1)


class LogicalThread:
    def __init__(self) -> None:
        self.ident = next(IDENTS)
        # By the ID of a `threading.local`: that object, and its attributes.
        self.locals: dict[int, tuple[object, dict[str, Any]]] = {}
        # Its `threading.Thread`, once that is needed.
        self.facade: Any = None


class Running:
    # None for the main thread.
    thread: LogicalThread | None = None
    # The loop and the task that the thread blocks, and the thread that runs them.
    blocked: tuple[Any, "asyncio.Task[Any] | None", LogicalThread | None] | None = None


RUNNING = Running()


def fresh_context() -> contextvars.Context:
    """A thread inherits no variables, but its calls still belong to the request."""
    context = contextvars.Context()
    context.run(CURRENT.set, CURRENT.get())
    return context


def position() -> tuple[Any, "asyncio.Task[Any] | None", LogicalThread | None] | None:
    """The loop and the task on whose behalf the caller runs, and their thread."""
    loop: Any = events._get_running_loop()
    return (loop, asyncio.current_task(loop), RUNNING.thread) if loop else RUNNING.blocked


def run_as(thread: LogicalThread | None, function: Callable[..., T], *args: Any) -> T:
    saved = RUNNING.thread, RUNNING.blocked
    RUNNING.thread, RUNNING.blocked = thread, position()
    try:
        return call_inline(function, *args)
    finally:
        RUNNING.thread, RUNNING.blocked = saved


BACKGROUND = LogicalThread()
# The thread whose synchronous code waits for the current task, in a tuple.
CALLER: contextvars.ContextVar[tuple[LogicalThread | None, ...]] = contextvars.ContextVar("euston.caller", default=())


def worker_thread() -> LogicalThread | None:
    if caller := CALLER.get():
        return caller[0]
    exchange = CURRENT.get()
    if exchange is None:
        return BACKGROUND
    thread = exchange.thread = exchange.thread or LogicalThread()
    return thread


def must_defer(loop: Any) -> bool:
    """Another request's code that is in a nested wait may hold a lock, and could not release it beneath a new call."""
    return bool(loop.awaited) and loop.awaited[-1] is not CURRENT.get()


async def call_in_thread(function: Callable[..., T], *args: Any) -> T:
    # A task that awaits only such calls must not keep the loop for itself.
    if CURRENT.get() is None or next(CALLS) % CALLS_PER_TURN == 0:
        await asyncio.sleep(0)
    for _ in range(TURN_STEPS):
        if not must_defer(events._get_running_loop()):
            break
        await asyncio.sleep(TURN_STEP_SECONDS)
    return run_as(worker_thread(), function, *args)


def run_loop_until(condition: Callable[[], object], timeout: float, awaited: Exchange | None) -> bool:
    """Lets the loop that the caller blocks continue. Without one, nothing can change."""
    found = position()
    if found is None:
        return bool(condition())
    loop, _, thread = found

    def run() -> bool:
        events._set_running_loop(loop)
        try:
            return bool(loop.run_nested(condition, timeout, awaited))
        finally:
            events._set_running_loop(None)

    return run_as(thread, run)


def await_blocking(function: Callable[[], Awaitable[T]], context: contextvars.Context) -> T:
    """Awaits from synchronous code: on the loop that called it, where its connections are, or else on a new one."""
    thread = RUNNING.thread

    async def wait() -> T:
        token = CALLER.set((thread,))
        try:
            return await function()
        finally:
            CALLER.reset(token)

    if events._get_running_loop() is not None:
        raise RuntimeError("asynchronous code must await a coroutine, instead of calling it through a synchronous wrapper")
    if RUNNING.blocked is None:
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            return runner.run(wait(), context=context)
    loop, parent, _ = RUNNING.blocked
    task: asyncio.Task[T] = loop.create_task(wait(), context=context)
    cancellations = parent.cancelling() if parent else 0
    run_loop_until(lambda: task.done() or (parent and parent.cancelling() > cancellations), math.inf, CURRENT.get())
    if task.cancel():
        run_loop_until(task.done, math.inf, CURRENT.get())
    return task.result()
