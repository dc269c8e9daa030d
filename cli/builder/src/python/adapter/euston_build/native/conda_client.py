"""Runs py-rattler for conda.py, in a process that has the compilers' packages on its path.

conda_client.py download CHANNEL PACKAGE ARCHIVE IDLE_SECONDS    prints the package's URL first
conda_client.py extract ARCHIVE DIRECTORY
"""

import asyncio
import os
import signal
import sys
from pathlib import Path
from types import SimpleNamespace

from rattler import Channel, Client
from rattler.package_streaming import download_to_writer, extract


def download(channel: str, package: str, archive: str, idle_seconds: str) -> None:
    url = Channel(channel).base_url + package
    print(url, flush=True)
    with open(archive, "wb") as file:

        def write(chunk: bytes) -> None:
            signal.alarm(int(idle_seconds))
            file.write(chunk)

        # The alarm ends a stalled download, but not a slow one.
        signal.alarm(int(idle_seconds))
        asyncio.run(download_to_writer(Client(), url, SimpleNamespace(write=write)))


if __name__ == "__main__":
    if sys.argv[1] == "download":
        download(*sys.argv[2:])
    else:
        extract(*map(Path, sys.argv[2:]))
    # A thread of py-rattler can crash the process while the interpreter shuts down.
    os._exit(0)
