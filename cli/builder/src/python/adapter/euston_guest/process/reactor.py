"""The one place where the process waits for the node. Timers and the handler of SIGTERM run here."""

import _signal  # type: ignore[import-not-found]
import signal
import sys
from collections.abc import Callable
from time import monotonic
from typing import Any

from ..phase import require_sandbox
from .bindings import readiness, signals

STOP, ACCEPT = 1, 0x2000_0000
TOKENS_MAX = 256
WAIT_SECONDS_MAX = 86_400.0
# How long a timer is postponed for a critical section at most, and how often it checks for the end.
POSTPONE_SECONDS_MAX, POSTPONE_STEP_SECONDS = 30.0, 0.05


class Reactor:
    def __init__(self) -> None:
        self.listeners: dict[int, Callable[[], None]] = {}
        # When each function is due.
        self.timers: dict[Callable[[], None], float] = {}
        self.is_in_timer = False
        # Each tells whether the waiting code holds something that a timer may need. It could not release that until the timer returns.
        self.critical_sections: list[Callable[[], bool]] = []
        self.may_accept = True
        self.is_serving = False
        self.is_stopping = False
        self.has_handler = False
        self.stop_source: Any = None

    def update_signal(self) -> None:
        """The node ends the process on SIGTERM, unless it serves or has a handler."""
        require_sandbox("handles a signal")
        self.has_handler = _signal.getsignal(signal.SIGTERM) not in (signal.SIG_DFL, None)
        if not (self.has_handler or self.is_serving):
            self.stop_source = None
        elif self.stop_source is None:
            self.stop_source = signals.stopping()
            readiness.watch(self.stop_source, STOP)

    def can_interrupt(self) -> bool:
        """Whether code of the application may run during a wait."""
        return (self.has_handler and not self.is_stopping) or (bool(self.timers) and not self.is_in_timer)

    def wait(self, timeout: float | None, poller: Any = None) -> list[tuple[int, int]]:
        """Waits for one event, and returns those of `poller`, a `select.poll`."""
        if timeout is None or timeout > WAIT_SECONDS_MAX:
            timeout = WAIT_SECONDS_MAX
        if self.timers and not self.is_in_timer:
            left = min(self.timers.values()) - monotonic()
            timeout = min(timeout, POSTPONE_STEP_SECONDS if self.postpones(-left) else left)
        events: list[tuple[int, int]] = []
        if poller:
            # libc starts no timer if it already has a result, and the next one would then end early.
            events = poller.poll(0)
            if timeout > 0 and not events:
                readiness.wake_next_timer()
                events = poller.poll(timeout * 1000)
            timeout = 0
        tokens = readiness.wait(int(timeout * 1e9) + 1 if timeout > 0 else 0, TOKENS_MAX)
        for token in tokens:
            if token == ACCEPT:
                self.may_accept = True
            elif listener := self.listeners.get(token):
                listener()
        if STOP in tokens:
            self.deliver_signal()
        if self.timers and not self.is_in_timer:
            self.run_timers()
        return events

    def wait_until(self, condition: Callable[[], object], timeout: float) -> bool:
        deadline = monotonic() + timeout
        while not condition():
            if (left := deadline - monotonic()) <= 0:
                return False
            self.wait(left)
        return True

    def deliver_signal(self) -> None:
        if self.is_stopping or self.stop_source is None:
            return
        if not self.stop_source.ready():
            readiness.watch(self.stop_source, STOP)
            return
        self.is_stopping = True
        if callable(handler := _signal.getsignal(signal.SIGTERM)):
            handler(int(signal.SIGTERM), sys._getframe())

    def postpones(self, overdue: float) -> bool:
        return 0 <= overdue < POSTPONE_SECONDS_MAX and any(is_open() for is_open in self.critical_sections)

    def run_timers(self) -> None:
        if self.postpones(monotonic() - min(self.timers.values())):
            return
        now, self.is_in_timer = monotonic(), True
        try:
            for timer in sorted((timer for timer, due in self.timers.items() if due <= now), key=self.timers.__getitem__):
                if self.timers.pop(timer, None) is not None:
                    timer()
        finally:
            self.is_in_timer = False


REACTOR = Reactor()
