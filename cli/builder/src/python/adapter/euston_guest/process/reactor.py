"""The one place where the process waits for the node. Signal handlers run here."""

import _signal  # type: ignore[import-not-found]
import signal
import sys
from collections.abc import Callable
from typing import Any

from ..phase import require_sandbox
from .bindings import readiness, signals

STOP, ACCEPT = 1, 0x2000_0000
TOKENS_MAX = 256
WAIT_SECONDS_MAX = 86_400.0


class Reactor:
    def __init__(self) -> None:
        self.listeners: dict[int, Callable[[], None]] = {}
        # The node has one signal. On a terminal, Ctrl-C sends it.
        self.signal = signal.SIGTERM
        self.may_accept = True
        self.is_serving = False
        self.is_stopping = False
        self.has_handler = False
        self.stop_source: Any = None

    def update_signal(self) -> None:
        """The node ends the process on SIGTERM, unless it serves or has a handler."""
        require_sandbox("handles a signal")
        self.has_handler = _signal.getsignal(self.signal) not in (signal.SIG_DFL, None)
        if not (self.has_handler or self.is_serving):
            self.stop_source = None
        elif self.stop_source is None:
            self.stop_source = signals.stopping()
            readiness.watch(self.stop_source, STOP)

    def can_interrupt(self) -> bool:
        """Whether a signal handler may run during a wait."""
        return self.has_handler and not self.is_stopping

    def wait(self, timeout: float | None, poller: Any = None) -> list[tuple[int, int]]:
        """Waits for one event, and returns those of `poller`, a `select.poll`."""
        if timeout is None or timeout > WAIT_SECONDS_MAX:
            timeout = WAIT_SECONDS_MAX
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
        return events

    def deliver_signal(self) -> None:
        if self.is_stopping or self.stop_source is None:
            return
        if not self.stop_source.ready():
            readiness.watch(self.stop_source, STOP)
            return
        self.is_stopping = True
        if callable(handler := _signal.getsignal(self.signal)):
            handler(int(self.signal), sys._getframe())


REACTOR = Reactor()
