"""Leaves the running event loop for the time of a call."""

import asyncio
from asyncio import events, tasks
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")


def call_inline(function: Callable[..., T], *args: Any) -> T:
    """Calls a function as a worker thread would: without a running loop or a current task."""
    loop: asyncio.AbstractEventLoop | None = events._get_running_loop()
    if loop is None:
        return function(*args)
    task = asyncio.current_task(loop)
    if task is not None:
        tasks._leave_task(loop, task)
    events._set_running_loop(None)
    try:
        return function(*args)
    finally:
        events._set_running_loop(loop)
        if task is not None:
            tasks._enter_task(loop, task)
