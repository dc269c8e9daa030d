"""Runs threads on the only stack.

A thread starts when other code waits, and runs above that code, which cannot continue before the thread has ended.
The exception is an idle server or event loop: a thread that waits above one runs it meanwhile.
"""

import contextvars
import enum
import math
import sys
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic
from typing import Any

from .. import phase
from .inline import RUNNING, LogicalThread, run_as
from .reactor import REACTOR

PENDING_MAX, DEPTH_MAX, FRAMES_PER_THREAD = 10_000, 24, 50
# How long the waits of a thread, or of a daemon thread, may delay the main thread.
DELAY_SECONDS_MAX, DAEMON_DELAY_SECONDS_MAX = 20.0, 5.0
POSTPONE_SECONDS_MAX = 30.0
# A wait for a socket, or a thread, that has lasted less than this is expected to end soon.
SHORT_SECONDS = 1.0
EXCHANGE_SECONDS_MAX = 5.0
STEP_SECONDS = 0.05
ADVICE = "On Euston, a thread cannot pause for code that started before it. Use threading.Timer, an asyncio task or a worker"
Events = list[tuple[int, int]]


class Cause(enum.Enum):
    LOCK, SLEEP, SOCKET, IDLE = range(4)


class ThreadEnded(BaseException):
    """Ends a thread that has caught the RuntimeError, and waits again."""


class Job:
    """The state of one thread."""

    function: Callable[[], object]
    name = "MainThread"
    is_daemon = is_timer = is_finished = has_failed = False
    due = started = answered = 0.0
    # Since when it has waited only for sockets.
    exchanges: float | None = None
    # Its locks and transactions. Code above it could not wait for those.
    held = 0
    # Since when it has delayed the main thread, and another one.
    delays_main: float | None = None
    delays_thread: float | None = None

    def __init__(self) -> None:
        self.thread = LogicalThread()


@dataclass
class Wait:
    job: Job
    cause: Cause
    is_over: Callable[[], object]
    # Does some work of an idle server or loop, and waits at most this many seconds for it.
    step: Callable[[float], None] | None = None
    deadline: float = math.inf

    def __post_init__(self) -> None:
        self.since, self.thread, self.context = monotonic(), RUNNING.thread, contextvars.copy_context()

    def is_ready(self) -> bool:
        return monotonic() >= self.deadline or bool(self.is_over())


MAIN = Job()


class Scheduler:
    def __init__(self) -> None:
        self.job = MAIN
        self.pending: dict[Job, None] = {}
        self.running: list[Job] = []
        self.waits: list[Wait] = []
        # An exception of the main thread, such as a signal handler's, that occurred above another thread.
        self.interruption: BaseException | None = None
        self.is_exiting = False

    def add(self, job: Job, delay: float) -> None:
        if len(self.pending) >= PENDING_MAX:
            raise RuntimeError(f"can't start new thread: {PENDING_MAX} are waiting to start")
        job.due, self.pending[job] = monotonic() + delay, None

    def idle(self, timeout: float | None, poller: Any, is_over: Callable[[], object], step: Callable[[float], None] | None) -> Events:
        """For the main thread's server or loop: runs the threads that are due, or else waits for one event."""
        if self.pending:
            self.waits.append(wait := Wait(MAIN, Cause.IDLE, is_over, step))
            try:
                for _ in range(len(self.pending)):
                    pause = self.run_next(wait, None)
                    timeout = pause if timeout is None else min(pause, timeout)
                    if pause:
                        break
            finally:
                self.waits.pop()
        return REACTOR.wait(timeout, poller)

    def wait(self, cause: Cause, is_over: Callable[[], object], timeout: float, poller: Any = None, awaited: Job | None = None) -> bool:
        """Returns whether `is_over` holds. An event of `poller`, a `select.poll`, makes it check."""
        phase.require_sandbox("waits")
        self.waits.append(wait := Wait(self.job, cause, is_over, deadline=monotonic() + timeout))
        try:
            while not is_over():
                pause = self.run_next(wait, awaited)
                pause = max(min(pause, wait.deadline - monotonic()), 0)
                if self.job is not MAIN and (pause or not is_over()):
                    self.pause_thread(wait, pause, poller)
                elif pause == math.inf and cause is Cause.LOCK and (self.running or not REACTOR.can_interrupt()):
                    raise deadlock()
                elif pause:
                    REACTOR.wait(pause, poller)
                if monotonic() >= wait.deadline:
                    return bool(is_over())
            self.job.answered = monotonic()
            return True
        finally:
            self.waits.pop()

    def run_next(self, wait: Wait, awaited: Job | None) -> float:
        """Returns 0 if it has run a thread, or else the seconds until it may be able to."""
        if not self.pending or len(self.running) >= DEPTH_MAX:
            return math.inf
        now = monotonic()
        # A daemon thread may never end, so those start last.
        due = sorted((job for job in self.pending if job.due <= now), key=lambda job: (job is not awaited, job.is_daemon, job.due))
        for job in due:
            if job is awaited or not self.postpones(job, wait, now):
                self.run(job)
                return 0
        return STEP_SECONDS if due else min(job.due for job in self.pending) - now

    def postpones(self, job: Job, wait: Wait, now: float) -> bool:
        if now - job.due > POSTPONE_SECONDS_MAX:
            return False
        # All threads must end within the grace period.
        is_short = now - wait.since < (STEP_SECONDS if REACTOR.is_stopping else SHORT_SECONDS)
        if any(other.job.held and not other.step for other in self.waits):
            # The waiting code may need this very thread.
            return wait.cause is not Cause.LOCK or (is_short and wait.deadline < math.inf)
        if job.is_timer or wait.cause is Cause.LOCK:
            return False
        if wait.cause is Cause.SOCKET:
            return is_short
        return job.is_daemon and bool(self.running) and now - max(self.running[-1].started, job.due) < SHORT_SECONDS

    def run(self, job: Job) -> None:
        del self.pending[job]
        previous, self.job, job.started = self.job, job, monotonic()
        self.running.append(job)
        sys.setrecursionlimit(sys.getrecursionlimit() + FRAMES_PER_THREAD)
        try:
            run_apart(job.thread, contextvars.Context(), job.function)
        finally:
            sys.setrecursionlimit(sys.getrecursionlimit() - FRAMES_PER_THREAD)
            self.running.pop()
            self.job, job.is_finished = previous, True
            del job.function, job.thread
        if previous is MAIN and (error := self.interruption):
            self.interruption = None
            raise error

    def pause_thread(self, wait: Wait, pause: float, poller: Any) -> None:
        job, now = self.job, monotonic()
        main = next(other for other in reversed(self.waits) if other.job is MAIN)
        is_main_ready = bool(self.interruption) or main.is_ready()
        step = None if is_main_ready else main.step
        if wait.cause is not Cause.SOCKET:
            job.exchanges = None
        elif job.exchanges is None:
            job.exchanges = job.answered = now
        # The peer may hold a lock for this thread, such as that of a row, for which a request would wait.
        is_exchanging = now - (job.exchanges or -math.inf) < EXCHANGE_SECONDS_MAX and now - job.answered < SHORT_SECONDS
        job.delays_main = (job.delays_main or now) if is_main_ready or (step and job.held) else None
        is_overdue = now - (job.delays_main or now) > (DAEMON_DELAY_SECONDS_MAX if job.is_daemon or step else DELAY_SECONDS_MAX)
        if not is_exchanging:
            self.end_if_stopping(job)
            is_help_due = len(self.running) < DEPTH_MAX and any(one.due < now + SHORT_SECONDS for one in self.pending)
            is_stuck = wait.cause is Cause.LOCK and wait.deadline == math.inf and not is_help_due
            if not step and (is_overdue or (is_stuck and (is_main_ready or not self.pending))):
                self.fail(job, MAIN)
            self.check_threads_beneath(job, is_stuck, now)
        if is_exchanging or (job.held and not is_overdue):
            step = None
        if not step or poller or len(self.running) > 1:
            pause = min(pause, STEP_SECONDS)
        self.job = MAIN
        try:
            if step:
                run_apart(main.thread, main.context, step, pause)
            else:
                run_as(main.thread, REACTOR.wait, pause, poller)
        except BaseException as error:
            self.interruption = error
        finally:
            self.job = job

    def end_if_stopping(self, job: Job) -> None:
        if job.is_daemon and (self.is_exiting or self.interruption or (REACTOR.is_stopping and REACTOR.is_serving)):
            print(f"warning: the process stops before its daemon thread {job.name} has finished", file=sys.stderr)
            raise SystemExit
        if REACTOR.is_stopping and any(not one.is_daemon and not one.is_timer for one in self.pending):
            phase.warn("the container stops while threads wait to start. Those that outlast its grace period are lost; limits.grace-period extends that")

    def check_threads_beneath(self, job: Job, is_stuck: bool, now: float) -> None:
        ready = next((other.job for other in self.waits if other.job not in (job, MAIN) and other.is_ready()), None)
        job.delays_thread = (job.delays_thread or now) if ready else None
        if ready and is_stuck:
            self.fail(job, ready)
        if ready and now - (job.delays_thread or now) > DELAY_SECONDS_MAX:
            phase.warn(f"the thread {ready.name} cannot continue until the thread {job.name} has ended. {ADVICE}")

    def fail(self, job: Job, other: Job) -> None:
        message = f"the thread {job.name} waits for another thread, or for too long, and {other.name} cannot continue until it has ended. {ADVICE}"
        if job.has_failed:
            raise ThreadEnded(message)
        job.has_failed = True
        # Some libraries catch the error.
        print(f"warning: {message}", file=sys.stderr)
        raise RuntimeError(message)

    def finish_threads(self) -> None:
        """CPython waits for its threads before it exits."""
        while jobs := [job for job in self.pending if not job.is_daemon]:
            job = min(jobs, key=lambda job: job.due)
            if job.due <= monotonic():
                self.run_at_exit(job)
            elif REACTOR.is_stopping:
                print(f"warning: the container stops before {len(jobs)} of its timers have run", file=sys.stderr)
                return
            else:
                REACTOR.wait(job.due - monotonic())

    def finish_daemons(self) -> None:
        """Those that have not started run up to their first wait."""
        self.is_exiting = True
        for job in list(self.pending):
            if job in self.pending and job.due <= monotonic():
                self.run_at_exit(job)

    def run_at_exit(self, job: Job) -> None:
        self.wait(Cause.LOCK, lambda: job.is_finished, math.inf, awaited=job)


def run_apart(thread: LogicalThread | None, context: contextvars.Context, function: Callable[..., object], *args: object) -> None:
    """Calls a function without the caller's event loop."""

    def call() -> None:
        RUNNING.blocked = None
        context.run(function, *args)

    run_as(thread, call)


def deadlock() -> RuntimeError:
    return RuntimeError(f"this code waits for another thread, which cannot run. {ADVICE}")


SCHEDULER = Scheduler()
