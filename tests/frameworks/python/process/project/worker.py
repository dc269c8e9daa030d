"""Blocks in the way that WAIT names, until SIGTERM."""

import asyncio
import os
import signal
import socket
import sys
import threading
import time


async def wait_for_signal() -> None:
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await stop.wait()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    near, far = socket.socketpair()
    waits = {"sleep": lambda: time.sleep(600), "event": threading.Event().wait, "socket": lambda: near.recv(1), "asyncio": lambda: asyncio.run(wait_for_signal())}
    try:
        print("working")
        waits[os.environ["WAIT"]]()
    except SystemExit:
        pass
    print("stopped in order")
