"""Event loops for an interpreter without threads or a selector."""

import asyncio
import heapq
import sys
import threading
import time
import traceback
from asyncio import events
from collections import deque
from collections.abc import Awaitable, Callable
from contextvars import Context, ContextVar
from typing import Any, NoReturn, TypeVar, TypeVarTuple

from ..inline import call_inline

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")

# The request for which code runs. None for imports, and for the lifespan and its tasks.
REQUEST: ContextVar[object] = ContextVar("euston.request", default=None)
# After this many rounds of callbacks the host gets a turn, so that polling with sleep(0) sees I/O.
ROUNDS_MAX = 1000


def run_blocking(awaitable: Awaitable[T], context: Context | None = None) -> T:
    """Awaits from synchronous code, on a loop of its own. Other requests of the sandbox wait."""

    async def wait() -> T:
        return await awaitable

    def run() -> T:
        with asyncio.Runner(loop_factory=BlockingLoop) as runner:
            return runner.run(wait(), context=context)

    return call_inline(run)


class Sleeper:
    """Takes the place of a selector."""

    def select(self, timeout: float | None) -> list[Any]:
        if timeout is None:
            raise RuntimeError("synchronous code waits for something that only a thread or another request could do")
        if timeout > 0:
            time.sleep(timeout)
        return []


class BlockingLoop(asyncio.BaseEventLoop):
    """A loop with timers, which blocks the sandbox while it waits. `asyncio.run` creates it."""

    _selector = Sleeper()

    def _process_events(self, _events: list[Any]) -> None:
        """The selector reports none."""

    def _write_to_self(self) -> None:
        """No other thread can interrupt a wait."""

    def set_default_executor(self, executor: Any) -> None:
        """Every executor runs its work inline."""

    def run_in_executor(self, executor: Any, func: Callable[[*Arguments], T], *args: *Arguments) -> "asyncio.Future[T]":
        future: asyncio.Future[T] = self.create_future()
        try:
            future.set_result(call_inline(func, *args))
        except Exception as error:
            future.set_exception(error)
        return future

    async def create_connection(self, *args: Any, **options: Any) -> NoReturn:
        raise OSError("asyncio has no sockets in a sandbox; use httpx for HTTP, or a blocking client")


class SharedLoop(BlockingLoop):
    """The loop of all requests in a sandbox. It never waits: its caller does, in the host."""

    _ready: deque[Any]
    _scheduled: list[Any]
    _asyncgen_firstiter_hook: Any
    _asyncgen_finalizer_hook: Any

    def __init__(self) -> None:
        super().__init__()
        # The tasks of requests. The sandbox is busy while there is one.
        self.work: set[asyncio.Task[Any]] = set()
        self._reservations: list[asyncio.TimerHandle] = []
        self._reserved_for: object = None
        self._parked: list[Any] = []

    def activate(self) -> None:
        self._thread_id = threading.get_ident()
        sys.set_asyncgen_hooks(self._asyncgen_firstiter_hook, self._asyncgen_finalizer_hook)
        events._set_running_loop(self)

    def create_task(self, coro: Any, **options: Any) -> "asyncio.Task[Any]":
        task: asyncio.Task[Any] = super().create_task(coro, **options)
        if REQUEST.get() is not None:
            self.work.add(task)
            task.add_done_callback(self.work.discard)
        return task

    def run_until_complete(self, future: Any) -> Any:
        return run_blocking(future)

    def reserve(self, seconds_max: float) -> Callable[[], None]:
        """Runs only the current request's callbacks, until the returned function is called or the time is over."""

        def release() -> None:
            timer.cancel()
            self._reservations = [other for other in self._reservations if other is not timer]
            if not self._reservations:
                self._ready.extend(self._parked)
                self._parked.clear()

        timer = self.call_later(seconds_max, release)
        self._reservations.append(timer)
        self._reserved_for = REQUEST.get()
        return release

    def run_ready(self) -> float | None:
        """Runs callbacks until none is ready. Returns when the next one is due, if there is one."""
        ready, scheduled = self._ready, self._scheduled
        for _ in range(ROUNDS_MAX):
            while scheduled and (scheduled[0]._cancelled or scheduled[0]._when <= self.time()):
                timer = heapq.heappop(scheduled)
                timer._scheduled = False
                ready.append(timer)
            if not ready:
                return scheduled[0]._when if scheduled else None
            for _ in range(len(ready)):
                handle = ready.popleft()
                if handle._cancelled:
                    continue
                if self._reservations and handle._context.get(REQUEST) is not self._reserved_for:
                    self._parked.append(handle)
                    continue
                try:
                    handle._run()
                except (SystemExit, KeyboardInterrupt):
                    traceback.print_exc()
        return self.time()


LOOP = SharedLoop()
