"""Sentry's SDK starts up to six threads that never end. Here its transport's worker and its periodic jobs use threads that do."""

import logging
import threading
from collections import deque
from collections.abc import Callable
from time import monotonic
from typing import Any

BATCH_SECONDS = 1


class Worker:
    """The interface through which `HttpTransport` sends."""

    is_alive = True

    def __init__(self, queue_size: int = 100) -> None:
        self.size = queue_size
        self.queue: deque[Callable[[], object]] = deque()

    def full(self) -> bool:
        return 0 < self.size <= len(self.queue)

    def submit(self, callback: Callable[[], object]) -> bool:
        if self.full():
            return False
        if not self.queue:
            threading.Thread(target=self.send, name="sentry", daemon=False).start()
        self.queue.append(callback)
        return True

    def send(self, seconds: float = float("inf")) -> None:
        deadline = monotonic() + seconds
        while self.queue and monotonic() < deadline:
            try:
                self.queue.popleft()()
            except Exception:
                logging.getLogger("sentry_sdk.errors").exception("cannot send an event")

    def flush(self, timeout: float, callback: Callable[[int, float], object] | None = None) -> None:
        self.send(timeout)
        if self.queue and callback:
            callback(len(self.queue), timeout)

    def kill(self) -> None:
        """The thread ends with the queue."""


def later(seconds: float, function: Callable[[], object]) -> threading.Timer:
    timer = threading.Timer(seconds, function)
    timer.daemon = True
    timer.start()
    return timer


def patch_worker(module: Any) -> None:
    module.BackgroundWorker = Worker


def run_later(interval: str, method: str) -> Callable[[Any], None]:
    def ensure_running(self: Any) -> None:
        if not (self._thread and self._thread.is_alive()):
            self._thread = later(getattr(self, interval), getattr(self, method))

    return ensure_running


def patch_monitor(module: Any) -> None:
    module.Monitor._ensure_running = run_later("interval", "run")


def patch_sessions(module: Any) -> None:
    module.SessionFlusher._ensure_running = run_later("flush_interval", "flush")


def patch_batchers(module: Any) -> None:
    def flush_and_repeat(self: Any) -> None:
        if self._running:
            later(BATCH_SECONDS, self._flush_loop)
        self.flush()

    for value in vars(module).values():
        if isinstance(value, type) and hasattr(value, "_flush_loop"):
            value._flush_loop = flush_and_repeat


PATCHES = {
    "sentry_sdk.worker": patch_worker,
    "sentry_sdk.monitor": patch_monitor,
    "sentry_sdk.sessions": patch_sessions,
    **{f"sentry_sdk._{kind}_batcher": patch_batchers for kind in ("log", "metrics", "span")},
}
