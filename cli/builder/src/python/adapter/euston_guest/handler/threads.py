"""Runs inline what packages would run in a worker thread."""

import asyncio
import contextvars
import functools
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import Any

from ..inline import call_inline
from .loop import BlockingLoop, run_blocking


def completed(function: Callable[..., Any], *args: Any) -> Future[Any]:
    """Calls a function now, and returns its outcome as a future."""
    future: Future[Any] = Future()
    try:
        future.set_result(function(*args))
    except Exception as error:
        future.set_exception(error)
    return future


def with_shared_context(function: Callable[[contextvars.Context], Any]) -> Any:
    """Passes a copy of the current context, and adopts its values afterwards."""
    context = contextvars.copy_context()
    try:
        return function(context)
    finally:
        for variable, value in context.items():
            variable.set(value)


def patch_asyncio(module: Any) -> None:
    module.new_event_loop = asyncio.events.new_event_loop = BlockingLoop


def patch_thread_pool(module: Any) -> None:
    def submit(_self: Any, function: Callable[..., Any], /, *args: Any, **options: Any) -> Future[Any]:
        return completed(call_inline, functools.partial(function, *args, **options))

    module.ThreadPoolExecutor.submit = submit


def patch_to_thread(module: Any) -> None:
    async def run_sync(function: Callable[..., Any], *args: Any, **_limits: Any) -> Any:
        return call_inline(contextvars.copy_context().run, function, *args)

    module.run_sync = run_sync


def patch_from_thread(module: Any) -> None:
    def run(function: Callable[..., Awaitable[Any]], *args: Any, token: object = None) -> Any:
        return run_blocking(function(*args))

    def run_sync(function: Callable[..., Any], *args: Any, token: object = None) -> Any:
        async def call() -> Any:
            return function(*args)

        return run_blocking(call())

    module.run, module.run_sync = run, run_sync


def patch_asgiref(module: Any) -> None:
    # In both directions, the caller sees changes of context variables.
    async def call_sync(self: Any, *args: Any, **options: Any) -> Any:
        return call_inline(functools.partial(self.func, *args, **options))

    def call_async(self: Any, *args: Any, **options: Any) -> Any:
        return with_shared_context(lambda context: run_blocking(self.awaitable(*args, **options), context))

    module.SyncToAsync.__call__, module.AsyncToSync.__call__ = call_sync, call_async


def patch_pool(module: Any) -> None:
    """While a request waited for a connection of SQLAlchemy's pool, no other could return one."""
    get = module.QueuePool._do_get

    def get_or_open(self: Any) -> Any:
        self._max_overflow = -1
        return get(self)

    module.QueuePool._do_get = get_or_open


def patch_sentry(module: Any) -> None:
    """Its transport's worker ignores that it cannot start a thread, and drops the events."""

    def submit(_self: Any, callback: Callable[[], object]) -> bool:
        call_inline(callback)
        return True

    module.BackgroundWorker.submit = submit


PATCHES = {
    "sentry_sdk.worker": patch_sentry,
    "asyncio": patch_asyncio,
    "concurrent.futures.thread": patch_thread_pool,
    "anyio.to_thread": patch_to_thread,
    "anyio.from_thread": patch_from_thread,
    "asgiref.sync": patch_asgiref,
    "sqlalchemy.pool.impl": patch_pool,
}
