"""A thread that never ends, and threads that do."""

import functools
import queue
import threading
import time
from collections.abc import Callable

QUEUE: queue.Queue[Callable[[str], None]] = queue.Queue()


def consume() -> None:
    while True:
        QUEUE.get()("from the queue")


@functools.cache
def start_consumer() -> None:
    threading.Thread(target=consume, daemon=True).start()


def submit(note: Callable[[str], None]) -> str:
    def work() -> None:
        time.sleep(0.2)
        note("from a thread")

    start_consumer()
    QUEUE.put(note)
    threading.Thread(target=work).start()
    return "accepted"
