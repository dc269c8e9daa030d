"""Puts asyncio on the process's loop, and the common thread pools on logical threads."""

import _thread
import contextvars
import functools
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from types import SimpleNamespace
from typing import Any

from ..compat.threads import completed, patch_pool, with_shared_context
from .inline import LogicalThread, await_blocking, call_in_thread, fresh_context, run_as
from .loop import Loop


def patch_asyncio(module: Any) -> None:
    module.SelectorEventLoop = module.EventLoop = module.unix_events._DefaultEventLoopPolicy._loop_factory = Loop


def patch_thread_pool(module: Any) -> None:
    def submit(pool: Any, function: Callable[..., Any], /, *args: Any, **options: Any) -> Future[Any]:
        if pool._shutdown:
            raise RuntimeError("cannot schedule new futures after shutdown")
        if not hasattr(pool, "_logical_thread"):
            thread = LogicalThread()
            run_as(thread, pool._create_worker_context().initialize)
            pool._logical_thread = thread
        return completed(run_as, pool._logical_thread, fresh_context().run, functools.partial(function, *args, **options))

    module.ThreadPoolExecutor.submit = submit


def patch_to_thread(module: Any) -> None:
    async def run_sync(func: Callable[..., Any], *args: Any, **_limits: Any) -> Any:
        return await call_in_thread(contextvars.copy_context().run, func, *args)

    module.run_sync = run_sync


def patch_from_thread(module: Any) -> None:
    def run(func: Callable[..., Awaitable[Any]], *args: Any, token: object = None) -> Any:
        return await_blocking(lambda: func(*args), contextvars.copy_context())

    def run_sync(func: Callable[..., Any], *args: Any, token: object = None) -> Any:
        async def call() -> Any:
            return func(*args)

        return run(call)

    module.run, module.run_sync = run, run_sync


def patch_asgiref(module: Any) -> None:
    # In both directions, the caller sees changes of context variables.
    async def call_sync(self: Any, /, *args: Any, **options: Any) -> Any:
        call, context = functools.partial(self.func, *args, **options), getattr(self, "context", None)
        return await (call_in_thread(call) if context is None else call_in_thread(context.run, call))

    def call_async(self: Any, /, *args: Any, **options: Any) -> Any:
        return with_shared_context(lambda context: await_blocking(lambda: self.awaitable(*args, **options), context))

    module.SyncToAsync.__call__, module.AsyncToSync.__call__ = call_sync, call_async


def patch_asgiref_local(module: Any) -> None:
    """It hides a context's data from other threads, and a logical thread shares the context of its task."""
    module.threading = SimpleNamespace(**{**vars(threading), "get_ident": _thread.get_ident})


PATCHES = {
    "asyncio": patch_asyncio,
    "concurrent.futures.thread": patch_thread_pool,
    "anyio.to_thread": patch_to_thread,
    "anyio.from_thread": patch_from_thread,
    "asgiref.sync": patch_asgiref,
    "asgiref.local": patch_asgiref_local,
    "sqlalchemy.pool.impl": patch_pool,
}
