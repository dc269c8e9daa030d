"""Signals: the node's stop, the alarm, and those that the process sends to itself."""

import _signal  # type: ignore[import-not-found]
import errno
import math
import operator
import os
import signal
from typing import Any

from ..phase import require_sandbox
from .bindings import readiness, signals
from .native import NATIVE, STOP

NANOSECONDS = 1_000_000_000
ITIMER_REAL = 0


class Stop:
    """The node has one signal. It ends the process at once, unless that serves or has a handler."""

    # On a terminal, Ctrl-C sends it.
    number = signal.SIGTERM
    is_serving = False
    source: Any = None

    def update(self) -> None:
        has_handler = _signal.getsignal(self.number) not in (signal.SIG_DFL, None)
        NATIVE.set_stop_signal(self.number * has_handler)
        if not (has_handler or self.is_serving):
            self.source = None
        elif self.source is None:
            self.source = signals.stopping()
            readiness.watch(self.source, STOP)


STOPPING = Stop()


class ItimerError(OSError):
    pass


def use_timer(which: int, replaces: bool, *seconds: float) -> tuple[float, float]:
    require_sandbox("sets an alarm")
    if which != ITIMER_REAL or min(seconds) < 0:
        raise ItimerError(errno.EINVAL, "WebAssembly has only ITIMER_REAL, and its times cannot be negative")
    delay, interval = NATIVE.set_alarm(replaces, *(math.ceil(one * NANOSECONDS) for one in seconds))
    return delay / NANOSECONDS, interval / NANOSECONDS


def setitimer(which: int, seconds: float, interval: float = 0.0, /) -> tuple[float, float]:
    return use_timer(which, True, seconds, interval)


def getitimer(which: int, /) -> tuple[float, float]:
    return use_timer(which, False, 0, 0)


def alarm(seconds: int, /) -> int:
    left, _ = setitimer(ITIMER_REAL, max(operator.index(seconds), 0))
    return max(round(left), 1) if left else 0


def exit_if_fatal(number: int) -> None:
    """libc's default action would trap."""
    if number in (signal.SIGTERM, signal.SIGKILL, signal.SIGHUP, signal.SIGINT) and _signal.getsignal(number) in (signal.SIG_DFL, None):
        os._exit(128 + number)


def kill(pid: int, number: int, /) -> None:
    require_sandbox("sends a signal")
    if pid not in (0, os.getpid()):
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    exit_if_fatal(number)
    if number:
        NATIVE.send_signal(number)


def raise_signal(number: int, /) -> None:
    exit_if_fatal(number)
    _signal.raise_signal(number)


def pause() -> None:
    # No token has the number 0, so only a signal ends this wait.
    NATIVE.wait_for_token(0)


def patch_signal(module: Any) -> None:
    install = module.signal

    def signal(signalnum: int, handler: Any) -> Any:
        require_sandbox("handles a signal")
        previous = install(signalnum, handler)
        STOPPING.update()
        return previous

    # Every signal interrupts a wait, and Python then repeats the call.
    module.siginterrupt = lambda signalnum, flag, /: None
    module.raise_signal = raise_signal
    module.valid_signals = lambda: set(module.Signals)
    vars(module).update(signal=signal, alarm=alarm, setitimer=setitimer, getitimer=getitimer, pause=pause, ITIMER_REAL=ITIMER_REAL, ItimerError=ItimerError)


PATCHES = {"signal": patch_signal}
