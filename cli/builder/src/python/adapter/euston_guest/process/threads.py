"""`threading` without threads: thread-local data, waits and timers work, and starting any other thread fails."""

import _thread
import contextvars
import math
import sys
import threading
import weakref
from time import monotonic
from typing import Any

from .. import phase
from .exchange import CURRENT
from .inline import RUNNING, LogicalThread, position, run_as, run_loop_until
from .reactor import REACTOR

# A request that waits this long without a timeout is taken to be deadlocked.
DEADLOCK_SECONDS = 20
DEADLOCK = "this code waits for another thread, but Python on Euston has only one"


class BareLock:
    """CPython's own lock traps when it has to wait, and ignores a timeout."""

    __slots__ = ("__weakref__", "is_held")

    def __init__(self) -> None:
        self.is_held = False

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self.is_held and not (blocking and self.wait(timeout)):
            return False
        self.is_held = True
        return True

    def wait(self, timeout: float) -> bool:
        phase.require_sandbox("waits for a lock")
        has_loop = position() is not None
        if REACTOR.is_in_timer and timeout < 0 and self in MUTEXES:
            raise RuntimeError(DEADLOCK)
        seconds = timeout if timeout >= 0 else DEADLOCK_SECONDS if has_loop or CURRENT.get() else math.inf
        if has_loop:
            run_loop_until(lambda: not self.is_held, seconds, CURRENT.get())
        else:
            REACTOR.wait_until(lambda: not self.is_held or (timeout < 0 and not REACTOR.can_interrupt()), seconds)
        if self.is_held and timeout < 0:
            raise RuntimeError(DEADLOCK)
        return not self.is_held

    def release(self, *_error: object) -> None:
        if not self.is_held:
            raise RuntimeError("release unlocked lock")
        self.is_held = False

    def locked(self) -> bool:
        return self.is_held

    __enter__, __exit__, _at_fork_reinit = acquire, release, __init__


MUTEXES: "weakref.WeakSet[Any]" = weakref.WeakSet()


class Lock(BareLock):
    """Unlike the locks on which a Condition waits, it postpones timers while it is held."""

    __slots__ = ()

    def __init__(self) -> None:
        super().__init__()
        MUTEXES.add(self)


def reentrant_lock() -> Any:
    lock = _thread.RLock()
    MUTEXES.add(lock)
    return lock


def holds_mutex() -> bool:
    return any(lock.is_held if isinstance(lock, Lock) else lock._is_owned() for lock in MUTEXES)


REACTOR.critical_sections.append(holds_mutex)
get_own, set_own = object.__getattribute__, object.__setattr__


class Local:
    """`threading.local` for logical threads. Each access first selects the thread's `__dict__`."""

    __slots__ = ("__dict__", "__weakref__", "_local_state")

    def __new__(cls, /, *args: Any, **options: Any) -> "Local":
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


def refuse(thread: Any) -> None:
    phase.require_sandbox("starts a thread")
    work = getattr(thread._target, "__qualname__", None) or type(thread).__qualname__
    message = f"can't start new thread for {work}: Python on Euston has no threads. Use a thread pool, threading.Timer, an asyncio task or a worker"
    # Some libraries catch the error and continue without their thread.
    phase.warn(message)
    raise RuntimeError(message)


class Timer(threading.Timer):
    """Runs at the first wait of the process after it is due."""

    _started: threading.Event
    _invoke_excepthook: Any
    is_done = False

    def start(self) -> None:
        # A subclass's own `run` usually repeats for ever.
        if phase.is_build or type(self).run is not Timer.run:
            refuse(self)
        if self._started.is_set():
            raise RuntimeError("threads can only be started once")
        self._started.set()
        REACTOR.timers[self] = monotonic() + self.interval

    def __call__(self) -> None:
        thread = LogicalThread()
        thread.facade, self._ident = self, thread.ident
        try:
            if not self.finished.is_set():
                run_as(thread, contextvars.Context().run, lambda: self.function(*self.args, **self.kwargs))
        except BaseException:
            self._invoke_excepthook(self)
        self.is_done = True
        self.finished.set()

    def cancel(self) -> None:
        self.finished.set()
        if REACTOR.timers.pop(self, None) is not None:
            self.is_done = True

    def is_alive(self) -> bool:
        return self._started.is_set() and not self.is_done

    def join(self, timeout: float | None = None) -> None:
        if not self._started.is_set():
            raise RuntimeError("cannot join thread before it is started")
        self.finished.wait(timeout)


def finish_timers() -> None:
    """CPython waits for its threads before it exits."""

    def pending() -> int:
        return sum(isinstance(timer, Timer) and not timer.daemon for timer in REACTOR.timers)

    REACTOR.wait_until(lambda: REACTOR.is_stopping or not pending(), math.inf)
    if count := pending():
        print(f"warning: the container stops before {count} of its timers have run", file=sys.stderr)


def patch_threading(module: Any) -> None:
    module.Lock, module.RLock, module._allocate_lock = Lock, reentrant_lock, BareLock
    module.local, module.Timer, module.Thread.start = Local, Timer, refuse
    module.get_ident, module.current_thread = get_ident, current_thread


def patch_queue(module: Any) -> None:
    module.SimpleQueue = module._PySimpleQueue


PATCHES = {"threading": patch_threading, "queue": patch_queue}
