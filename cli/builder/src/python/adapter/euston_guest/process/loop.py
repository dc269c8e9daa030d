"""asyncio's own selector loop, on the reactor."""

import asyncio
import contextvars
import errno
import math
import select
import selectors
import signal
import sys
import weakref
from asyncio.selector_events import BaseSelectorEventLoop
from collections import deque
from collections.abc import Callable
from typing import Any

from .exchange import CURRENT, Exchange
from .inline import TURN_STEP_SECONDS, TURN_STEPS, fresh_context, must_defer, run_as, worker_thread
from .polling import Poll
from .scheduler import MAIN, SCHEDULER, Cause, Events

# While callbacks are ready, the loop looks for I/O and requests once in this many rounds.
BUSY_ROUNDS = 8
# Each nested wait keeps a request's frames on the stack.
NESTING_MAX = 4
FRAMES_PER_NESTING = 250


class Poller(Poll):
    """Its waits also end for requests, threads and signals."""

    loop: "Loop"

    def poll(self, milliseconds: float | None = None) -> Events:
        try:
            return self.loop.wait(None if milliseconds is None else milliseconds / 1000, self.poller if self.descriptors else None)
        except OSError as error:
            # libc fails the whole call because of one closed or unconnected socket.
            invalid = [(descriptor, select.POLLNVAL) for descriptor in self.descriptors if not can_poll(descriptor)]
            if error.errno not in (errno.EBADF, errno.ENOTSUP) or not invalid:
                raise
            return invalid


def can_poll(descriptor: int) -> bool:
    try:
        select.select([descriptor], [], [], 0)
    except OSError:
        return False
    return True


class Selector(selectors.PollSelector):
    _selector_cls = Poller
    _selector: Poller
    _fd_to_key: dict[int, selectors.SelectorKey]
    # Starts at most one request, and returns whether the loop has new work.
    accept: Callable[[], bool] | None = None
    skipped = accepted = 0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0 and self.skipped < BUSY_ROUNDS:
            self.skipped += 1
            return []
        self.skipped = 0
        if self.accept and self.accept():
            timeout = 0
            self.accepted += 1
            if self.accepted % BUSY_ROUNDS and not (self._fd_to_key or SCHEDULER.pending):
                return []
        if self._fd_to_key:
            events = super().select(timeout)
        else:
            events = []
            self._selector.loop.wait(timeout, None)
        if self.accept and timeout != 0:
            self.accept()
        return events


class Loop(BaseSelectorEventLoop):
    _selector: Selector
    _stopping: bool
    _ready: deque[Any]
    _run_once: Callable[[], None]

    def __init__(self, selector: object = None) -> None:
        # For each nested wait, the request that it waits for.
        self.awaited: list[Exchange | None] = []
        self.signals: set[int] = set()
        self.conditions: list[Callable[[], object]] = []
        super().__init__(Selector())
        self._selector._selector.loop = weakref.proxy(self)

    def wait(self, timeout: float | None, poller: Any) -> Events:
        if SCHEDULER.job is not MAIN:
            seconds = math.inf if timeout is None else timeout
            SCHEDULER.wait(Cause.SOCKET if poller else Cause.SLEEP, lambda: self._ready or (poller and poller.poll(0)), seconds, poller)
            return list(poller.poll(0)) if poller else []
        if self.conditions:
            return SCHEDULER.idle(timeout, poller, self.conditions[-1], None)
        return SCHEDULER.idle(timeout, poller, self.has_stopped, self.step)

    def has_stopped(self) -> bool:
        return self._stopping

    def step(self, timeout: float) -> None:
        """Runs one round for a thread that waits above this loop."""
        timer = self.call_later(timeout, int)
        asyncio._set_running_loop(self)
        try:
            self._run_once()
        finally:
            asyncio._set_running_loop(None)
            timer.cancel()

    def _make_self_pipe(self) -> None:
        """The scheduler ends a wait during which another thread has run."""

    _close_self_pipe = _write_to_self = _make_self_pipe

    def set_default_executor(self, executor: Any) -> None:
        """Every executor runs its work inline."""

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> "asyncio.Future[Any]":  # type: ignore[override]
        future = self.create_future()

        def run(steps_left: int) -> None:
            if steps_left and must_defer(self):
                self.call_later(TURN_STEP_SECONDS, run, steps_left - 1)
                return
            # As in a thread, the work runs even if the future is cancelled.
            try:
                result = executor.submit(func, *args).result() if executor else run_as(worker_thread(), func, *args)
            except BaseException as error:
                if not future.cancelled():
                    future.set_exception(error)
            else:
                if not future.cancelled():
                    future.set_result(result)

        self.call_soon(run, TURN_STEPS, context=fresh_context())
        return future

    def add_signal_handler(self, sig: int, callback: Callable[..., object], *args: Any) -> None:  # type: ignore[override]
        context = contextvars.copy_context()
        signal.signal(sig, lambda *_: self.call_soon(callback, *args, context=context))
        self.signals.add(sig)

    def remove_signal_handler(self, sig: int) -> bool:
        if sig not in self.signals:
            return False
        self.signals.remove(sig)
        signal.signal(sig, signal.default_int_handler if sig == signal.SIGINT else signal.SIG_DFL)
        return True

    def close(self) -> None:
        super().close()
        for number in list(self.signals):
            self.remove_signal_handler(number)

    def run_nested(self, condition: Callable[[], object], timeout: float, awaited: Exchange | None) -> bool:
        """Runs the loop from within one of its callbacks until `condition` holds. It accepts no request meanwhile.

        The caller cannot continue before the waits above it on the stack have ended. So if it has a transaction,
        which they might wait for, or if the stack is deep, the tasks of requests other than `awaited` are held back.
        """
        caller = CURRENT.get()
        is_exclusive = len(self.awaited) >= NESTING_MAX or bool(caller and caller.transactions)
        deadline = self.time() + timeout
        timer = self.call_at(deadline, int) if math.isfinite(deadline) else None
        interrupted, held = len(self._ready), []
        accept, self._selector.accept = self._selector.accept, None
        self.awaited.append(awaited)
        self.conditions.append(lambda: condition() or self.time() >= deadline)
        sys.setrecursionlimit(sys.getrecursionlimit() + FRAMES_PER_NESTING)
        try:
            while not condition():
                if self.time() >= deadline:
                    return False
                for _ in range(len(self._ready) * is_exclusive):
                    handle = self._ready.popleft()
                    is_step = isinstance(getattr(handle._callback, "__self__", None), asyncio.Task)
                    if is_step and handle._context.get(CURRENT) not in (None, awaited):
                        held.append(handle)
                    else:
                        self._ready.append(handle)
                self._run_once()
            return True
        finally:
            sys.setrecursionlimit(sys.getrecursionlimit() - FRAMES_PER_NESTING)
            self.awaited.pop()
            self.conditions.pop()
            self._selector.accept = accept
            if timer:
                timer.cancel()
            # The interrupted round takes as many callbacks as it has counted.
            filler = asyncio.Handle(int, (), self)
            filler.cancel()
            self._ready.extendleft([*reversed(held), *[filler] * interrupted])
