"""Runs one asyncio loop on the tasks of the Component Model.

componentize-py gives each call of the handler a loop of its own, without timers or cancellation, so
requests could share no lock or queue. Here all host operations are in one waitable set. One call at a
time, the driver, waits on it for as long as any request has work. Any other call waits only for its
own response, which no other task may return for it.

Nothing is ever cancelled in the host: an abandoned operation completes, and its result is dropped.
"""

import asyncio
import math
from collections.abc import Callable, Coroutine
from typing import Any

import componentize_py_async_support as support
import componentize_py_runtime as runtime
from componentize_py_types import Ok
from spin_sdk import wit
from spin_sdk.wit.imports import wasi_clocks_monotonic_clock_0_3_0 as clock

from .. import phase
from .loop import LOOP

# From the Canonical ABI.
EXIT, WAIT = 0, 2
SUBTASK = 1
RETURNED = 2
DROPPED = 1

TIMER_SECONDS_MIN, TIMER_SECONDS_MAX = 0.0005, 3600


class Call:
    """One call of the exported handler."""

    __slots__ = ("borrows", "index", "is_returned", "own_set", "result")

    def __init__(self, index: int, borrows: int) -> None:
        self.index = index
        self.borrows = borrows
        self.result: object = None
        self.is_returned = False
        self.own_set = 0

    def respond(self, response: object) -> None:
        self.result = Ok(response)
        if SCHEDULER.current is self:
            self.return_result()
        else:
            SCHEDULER.wake(self)

    def return_result(self) -> None:
        runtime.call_task_return(self.index, self.borrows, self.result)
        self.result, self.is_returned = None, True


class Scheduler:
    def __init__(self) -> None:
        self.shared_set = 0
        self.waiters: dict[int, tuple[int, Callable[[Any], object]]] = {}
        self.timers: list[tuple[float, asyncio.Future[None]]] = []
        self.current: Call | None = None
        self.driver: Call | None = None

    def install(self) -> None:
        """Replaces the loop of componentize-py, also for the asynchronous calls of Spin's SDK."""
        support.first_poll, support.callback = self.first_poll, self.callback
        support.await_result, support.spawn = self.await_result, LOOP.create_task
        asyncio.events._set_running_loop(None)
        asyncio.set_event_loop(LOOP)

    def watch(self, operation: Any, done: Callable[[Any], object], waitable_set: int = 0) -> None:
        """Passes the result of a host operation to `done`, now or later. `done` must not raise."""
        if type(operation) is Ok:
            done(operation.value)
        else:
            waitable, promise = operation.value
            self.waiters[waitable] = promise, done
            runtime.waitable_join(waitable, waitable_set or self.shared_set)

    async def await_result(self, operation: Any) -> Any:
        if type(operation) is Ok:
            return operation.value
        future = LOOP.create_future()
        self.watch(operation, lambda value: None if future.done() else future.set_result(value))
        return await future

    def wake(self, call: Call) -> None:
        """Ends a call's wait, with the end of a stream that exists only for that."""
        writer, reader = wit.byte_stream()
        read = runtime.stream_read(reader.type_, reader.handle, 1)
        self.watch(read, lambda _: reader.__exit__(None, None, None), call.own_set)
        writer.__exit__(None, None, None)

    def first_poll(self, index: int, borrows: int, begin: Callable[[Call], None]) -> int:
        if not self.shared_set:
            self.shared_set = runtime.waitable_set_new()
            phase.is_build = False
            LOOP.activate()
        call = Call(index, borrows)
        begin(call)
        return self.step(call)

    def callback(self, event: int, waitable: int, code: int) -> int:
        call: Call = runtime.context_get()
        runtime.context_set(None)
        if waitable in self.waiters and (event != SUBTASK or code == RETURNED):
            runtime.waitable_join(waitable, 0)
            if event == SUBTASK:
                runtime.subtask_drop(waitable)
            promise, done = self.waiters.pop(waitable)
            done(runtime.promise_get_result(code, promise))
        if call.own_set:
            runtime.waitable_set_drop(call.own_set)
            call.own_set = 0
        if call.result is not None:
            call.return_result()
        return self.step(call)

    def step(self, call: Call) -> int:
        """Runs the loop, and tells the host what `call` does next."""
        self.current = call
        due = LOOP.run_ready()
        while LOOP.work and due is not None and not self.set_timer(due):
            due = LOOP.run_ready()
        self.current = None

        if LOOP.work:
            self.driver = self.driver or call
        elif self.driver is call:
            self.driver = None
        elif self.driver is not None:
            self.wake(self.driver)

        if self.driver is not call:
            if call.is_returned:
                return EXIT
            call.own_set = runtime.waitable_set_new()
        runtime.context_set(call)
        return WAIT | (call.own_set or self.shared_set) << 4

    def set_timer(self, due: float) -> bool:
        """Has the host send an event by then. Returns False if that time has come."""
        self.timers = [timer for timer in self.timers if not timer[1].done()]
        if any(when <= due + TIMER_SECONDS_MIN for when, _ in self.timers):
            return True
        now = LOOP.time()
        seconds = min(max(due - now, TIMER_SECONDS_MIN), TIMER_SECONDS_MAX)
        wait: Coroutine[Any, None, None] = clock.wait_for(math.ceil(seconds * 1e9))
        try:
            self.timers.append((now + seconds, wait.send(None)))
        except StopIteration:
            return False
        return True


SCHEDULER = Scheduler()
