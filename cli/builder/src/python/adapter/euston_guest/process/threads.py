"""What `threading` needs besides the extension's pthreads."""

import _thread
import contextvars
import functools
from collections.abc import Callable
from typing import Any

from .. import phase
from .exchange import CURRENT
from .native import NATIVE

# In the order of `refusal` in euston:process/stacks.
REFUSALS = (
    "this node runs with --guest-threads=false",
    "a process has at most 1,024 threads and greenlets",
    "the application or its namespace has its share of the node's threads",
    "the container has reached its memory limit",
)


def refusal() -> str | None:
    """Why the node has refused the last stack."""
    number: int | None = NATIVE.stack_refusal()
    return None if number is None else REFUSALS[number]


def with_reason(start: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(start)
    def start_or_explain(*args: Any, **options: Any) -> Any:
        phase.require_sandbox("starts a thread")
        try:
            return start(*args, **options)
        except RuntimeError as error:
            if reason := refusal():
                error.args = (f"{error}: {reason}",)
            raise

    return start_or_explain


def patch_threading(module: Any) -> None:
    for name in ("start_joinable_thread", "start_new_thread"):
        setattr(_thread, name, with_reason(getattr(_thread, name)))
    module._start_joinable_thread = vars(_thread)["start_joinable_thread"]
    module.get_native_id = _thread.get_native_id = _thread.get_ident
    module.__all__.append("get_native_id")
    module.Thread.native_id = module.Thread.ident


def patch_thread_pool(module: Any) -> None:
    """A request's work in a pool belongs to its trace and its transactions."""
    submit = module.ThreadPoolExecutor.submit

    @functools.wraps(submit)
    def submit_for_request(pool: Any, function: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
        if (exchange := CURRENT.get()) is None:
            return submit(pool, function, *args, **options)

        def run() -> Any:
            token = CURRENT.set(exchange)
            try:
                return function(*args, **options)
            finally:
                CURRENT.reset(token)

        def finish(_future: object) -> None:
            exchange.jobs -= 1
            context.run(exchange.abandon_transactions)

        context, future = contextvars.copy_context(), submit(pool, run)
        exchange.jobs += 1
        future.add_done_callback(finish)
        return future

    module.ThreadPoolExecutor.submit = submit_for_request


PATCHES = {"threading": patch_threading, "concurrent.futures.thread": patch_thread_pool}
