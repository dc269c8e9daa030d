"""The layer beneath `threading`: thread-local data, and threads that the scheduler runs."""

import _thread
import math
import threading
from collections.abc import Callable
from typing import Any

from .. import phase
from . import locks
from .inline import RUNNING
from .scheduler import SCHEDULER, Cause, Job, deadlock

get_own, set_own = object.__getattribute__, object.__setattr__


class Local:
    """`threading.local` for logical threads. Each access first selects the thread's `__dict__`."""

    __slots__ = ("__dict__", "__weakref__", "_local_state")

    def __new__(cls, /, *args: Any, **options: Any) -> "Local":
        if (args or options) and cls.__init__ is object.__init__:
            raise TypeError("Initialization arguments are not supported")
        self = object.__new__(cls)
        own = get_own(self, "__dict__")
        if thread := RUNNING.thread:
            thread.locals[id(self)] = self, own
        # The selected thread's ID, the main thread's attributes, and the arguments of __init__.
        set_own(self, "_local_state", [thread and thread.ident, None if thread else own, args, options])
        return self

    def __getattribute__(self, name: str) -> Any:
        return get_own(select_thread(self), name)

    def __setattr__(self, name: str, value: Any) -> None:
        set_own(select_thread(self), name, value)

    def __delattr__(self, name: str) -> None:
        object.__delattr__(select_thread(self), name)


def select_thread(local: Local) -> Local:
    state, thread = get_own(local, "_local_state"), RUNNING.thread
    if state[0] != (ident := thread and thread.ident):
        state[0] = ident
        known = thread.locals.get(id(local), (None, None))[1] if thread else state[1]
        own = {} if known is None else known
        set_own(local, "__dict__", own)
        if known is None:
            if thread:
                thread.locals[id(local)] = local, own
            else:
                state[1] = own
            type(local).__init__(local, *state[2], **state[3])
    return local


def get_ident() -> int:
    return RUNNING.thread.ident if RUNNING.thread else _thread.get_ident()


def current_thread() -> Any:
    thread = RUNNING.thread
    if thread is None:
        return threading.main_thread()
    if thread.facade is None:
        thread.facade = threading.Thread(name="Worker", daemon=False)
        thread.facade._ident = thread.ident
        thread.facade._started.set()
    return thread.facade


class Handle(Job):
    """Replaces `_thread._ThreadHandle`."""

    def is_done(self) -> bool:
        return self.is_finished

    def join(self, timeout: float | None = None) -> None:
        if self in SCHEDULER.running and timeout is None:
            raise deadlock()
        SCHEDULER.wait(Cause.LOCK, self.is_done, math.inf if timeout is None else timeout, awaited=self)


def start_joinable_thread(function: Any, handle: Handle, daemon: bool) -> None:
    phase.require_sandbox("starts a thread")
    thread = function.__self__
    handle.function, handle.name, handle.is_daemon = function, thread.name, daemon
    handle.is_timer = type(thread).run is run_timer
    SCHEDULER.add(handle, thread.interval if handle.is_timer and not thread.finished.is_set() else 0)
    handle.thread.facade, thread._ident = thread, handle.thread.ident
    thread._started.set()


def start_new_thread(function: Callable[..., object], args: tuple[Any, ...], kwargs: dict[str, Any] | None = None, /) -> int | None:
    thread = threading.Thread(target=function, args=args, kwargs=kwargs, daemon=True)
    thread.start()
    return thread.ident


def run_timer(timer: Any) -> None:
    """The scheduler starts a timer when it is due, so that it occupies no stack until then."""
    if not timer._os_thread_handle.is_timer:
        timer.finished.wait(timer.interval)
    if not timer.finished.is_set():
        timer.function(*timer.args, **timer.kwargs)
    timer.finished.set()


def cancel_timer(timer: Any) -> None:
    timer.finished.set()
    if timer._os_thread_handle.is_timer and timer._os_thread_handle in SCHEDULER.pending:
        SCHEDULER.run(timer._os_thread_handle)


def patch_threading(module: Any) -> None:
    module.Lock, module._CRLock, module._allocate_lock = locks.Lock, locks.RLock, locks.Waiter
    module._ThreadHandle, module._start_joinable_thread = Handle, start_joinable_thread
    module.Timer.run, module.Timer.cancel = run_timer, cancel_timer
    module.local, module.get_ident, module.current_thread = Local, get_ident, current_thread
    module.get_native_id = get_ident
    module.Thread.native_id = module.Thread.ident
    vars(_thread).update(start_new_thread=start_new_thread, allocate_lock=locks.Lock, _local=Local)


def patch_queue(module: Any) -> None:
    module.SimpleQueue = module._PySimpleQueue


PATCHES = {"threading": patch_threading, "queue": patch_queue}
