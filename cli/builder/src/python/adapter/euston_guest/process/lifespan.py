"""https://asgi.readthedocs.io/en/latest/specs/lifespan.html"""

import asyncio
import sys
import traceback
from typing import Any

from ..protocol import AsgiApp, Message


class Lifespan:
    def __init__(self, app: AsgiApp, mode: str) -> None:
        """`mode` is that of uvicorn's --lifespan: auto, on or off."""
        self.app, self.mode = app, mode
        self.state: dict[str, Any] = {}
        self.events: asyncio.Queue[Message] = asyncio.Queue()
        self.results: asyncio.Queue[bool] = asyncio.Queue()
        self.task: asyncio.Task[None] | None = None
        self.has_failed = False

    async def announce(self, event: str) -> bool:
        """Sends startup or shutdown, and returns whether that succeeded."""
        if self.mode == "off":
            return True
        self.events.put_nowait({"type": f"lifespan.{event}"})
        self.task = self.task or asyncio.create_task(self.run())
        return not self.has_failed if self.task.done() else await self.results.get()

    async def send(self, message: Message) -> None:
        self.has_failed = message["type"].endswith(".failed")
        if self.has_failed:
            print(message.get("message") or message["type"], file=sys.stderr)
        self.results.put_nowait(not self.has_failed)

    async def run(self) -> None:
        scope = {"type": "lifespan", "asgi": {"version": "3.0", "spec_version": "2.0"}, "state": self.state}
        try:
            await self.app(scope, self.events.get, self.send)
        except (Exception, SystemExit):
            # An application without a lifespan raises an exception. One that took the event may have one, and a fault.
            if not self.has_failed and (self.mode == "on" or self.events.empty()):
                traceback.print_exc()
            self.has_failed = self.has_failed or self.mode == "on"
        finally:
            self.results.put_nowait(not self.has_failed)
