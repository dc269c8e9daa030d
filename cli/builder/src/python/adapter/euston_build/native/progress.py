"""Reports a long compilation in plain lines, which also suit the log of a CI job."""

from __future__ import annotations

import threading
from time import monotonic

from ..system import say

INTERVAL_SECONDS = 15.0


class Progress:
    def __init__(self, subject: str) -> None:
        self.subject = subject
        self.step = "unpacking"
        self.start = monotonic()
        self.done = threading.Event()

    def __enter__(self) -> Progress:
        say(f"Compiling {self.subject} for WebAssembly (once)")
        threading.Thread(target=self.report, daemon=True).start()
        return self

    def __exit__(self, *_error: object) -> None:
        self.done.set()

    def report(self) -> None:
        while not self.done.wait(INTERVAL_SECONDS):
            say(f"  {self.subject}: {self.step} ({monotonic() - self.start:.0f} s)")
