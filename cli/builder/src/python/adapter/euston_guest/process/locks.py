"""Locks that wait in the scheduler. CPython's own trap when they have to wait, and ignore a timeout."""

import math
from _thread import TIMEOUT_MAX
from collections.abc import Callable
from typing import Any

from .. import phase
from .exchange import CURRENT
from .inline import position, run_loop_until
from .scheduler import ADVICE, MAIN, SCHEDULER, Cause, Job, deadlock

# A request that waits this long without a timeout is taken to be deadlocked.
DEADLOCK_SECONDS = 20


def wait_for(is_over: Callable[[], object], timeout: float) -> bool:
    """Waits for another thread or task. A negative timeout stands for none."""
    phase.require_sandbox("waits for a lock")
    has_loop = position() is not None
    seconds = timeout if timeout >= 0 else DEADLOCK_SECONDS if has_loop or CURRENT.get() else math.inf
    # The thread that the main thread would wake is beneath it.
    delayed = next((wait.job for wait in SCHEDULER.waits if SCHEDULER.job is MAIN is not wait.job and wait.is_ready()), None)
    if delayed and timeout < 0 and not (has_loop or SCHEDULER.pending):
        raise deadlock()
    if run_loop_until(is_over, seconds, CURRENT.get()) if has_loop else SCHEDULER.wait(Cause.LOCK, is_over, seconds):
        return True
    if timeout < 0:
        raise deadlock()
    if delayed:
        phase.warn(f"a wait has timed out, during which the thread {delayed.name} could not run. {ADVICE}")
    return False


def check_timeout(blocking: bool, timeout: float) -> None:
    if not blocking:
        raise ValueError("can't specify a timeout for a non-blocking call")
    if not timeout >= 0:
        raise ValueError("timeout value must be a non-negative number")
    if timeout > TIMEOUT_MAX:
        raise OverflowError("timeout value is too large")


class Lock:
    __slots__ = ("__weakref__", "creator", "owner")
    # Its contribution to `Job.held`.
    weight = 1

    def __init__(self) -> None:
        self.owner: Job | None = None
        # A thread's own lock, such as that of its mail connection, is rarely shared, and so delays no other code.
        self.creator = None if SCHEDULER.job is MAIN else SCHEDULER.job

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if timeout != -1:
            check_timeout(blocking, timeout)
        if self.owner and not (blocking and timeout and wait_for(lambda: not self.owner, timeout)):
            return False
        self.owner = job = SCHEDULER.job
        if job is not self.creator:
            job.held += self.weight
        return True

    def release(self, *_error: object) -> None:
        if not self.owner:
            raise RuntimeError("release unlocked lock")
        if self.owner is not self.creator:
            self.owner.held -= self.weight
        self.owner = None

    def locked(self) -> bool:
        return self.owner is not None

    def _at_fork_reinit(self) -> None:
        if getattr(self, "owner", None):
            Lock.release(self)

    def __reduce__(self) -> Any:
        raise TypeError("cannot pickle a lock")

    def __repr__(self) -> str:
        return f"<{'locked' if self.owner else 'unlocked'} {type(self).__name__} object at {id(self):#x}>"

    __enter__, __exit__, __del__ = acquire, release, _at_fork_reinit


class Waiter(Lock):
    """The lock on which a Condition waits. It protects nothing."""

    __slots__ = ()
    weight = 0


class RLock(Lock):
    """Work for a thread pool runs within its caller, and so shares its ownership."""

    __slots__ = ("count",)
    count: int

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self.owner is SCHEDULER.job:
            self.count += 1
        elif Lock.acquire(self, blocking, timeout):
            self.count = 1
        else:
            return False
        return True

    def release(self, *_error: object) -> None:
        if self.owner is not SCHEDULER.job:
            raise RuntimeError("cannot release un-acquired lock")
        self.count -= 1
        if not self.count:
            Lock.release(self)

    def _is_owned(self) -> bool:
        return self.owner is SCHEDULER.job

    def _recursion_count(self) -> int:
        return self.count if self._is_owned() else 0

    def _release_save(self) -> int:
        if not self._is_owned():
            raise RuntimeError("cannot release un-acquired lock")
        Lock.release(self)
        return self.count

    def _acquire_restore(self, count: int) -> None:
        Lock.acquire(self)
        self.count = count

    __enter__, __exit__ = acquire, release
