"""The interface of the package greenlet, on the node's stacks. Its C interface is missing, which gevent needs."""

import threading
from collections.abc import Callable
from contextvars import Context
from typing import Any

from euston_guest import phase
from euston_guest.process.native import NATIVE
from euston_guest.process.threads import refusal

__version__ = "3.0.0"
GREENLET_USE_CONTEXT_VARS = GREENLET_USE_GC = True

# An exception to raise, or else positional and named values.
Message = tuple[BaseException | None, tuple[Any, ...], dict[str, Any]]


class error(Exception):
    pass


class GreenletExit(BaseException):
    pass


class _Coroutine:
    """What a suspended stack refers to. The greenlet itself must stay collectable."""

    stack: int | None = None
    context: Context | None = None
    message: Message | None = None
    is_dead = False

    def __init__(self, parent: "greenlet | None", thread: "_Thread") -> None:
        self.parent, self.thread = parent, thread

    def run(self) -> int:
        message: Message
        try:
            args, options = self.receive()
            message = None, (_take_function(self.thread.current)(*args, **options),), {}
        except GreenletExit as ending:
            message = None, (ending,), {}
        except BaseException as failure:
            message = failure, (), {}
        self.is_dead = True
        return self.thread.activate(self.thread.current, message)

    def receive(self) -> tuple[tuple[Any, ...], dict[str, Any]]:
        assert self.message
        failure, args, options = self.message
        self.message = self.thread.previous = None
        if failure is None:
            return args, options
        try:
            raise failure
        finally:
            del failure


class _Thread:
    def __init__(self) -> None:
        self.current = object.__new__(greenlet)
        self.current._own = _Coroutine(None, self)
        self.current._own.stack = NATIVE.running_stack()
        # Keeps the greenlet that has switched away alive until the switch is complete.
        self.previous: greenlet | None = None

    def activate(self, target: "greenlet", message: Message) -> int:
        """Returns the stack of the first living greenlet from `target` upwards. The caller must switch to it."""
        while (own := target._own).is_dead or (own.stack is None and message[0] is not None):
            own.is_dead, own.context = True, None
            if own.stack is None and isinstance(message[0], GreenletExit):
                message = None, (message[0],), {}
            assert own.parent is not None
            target = own.parent
        if own.stack is None:
            phase.require_sandbox("starts a greenlet")
            if (stack := NATIVE.new_stack(own.run)) is None:
                raise error(f"cannot start a greenlet: {refusal()}")
            own.stack = stack
        if target is not self.current:
            self.current._own.context, own.context = NATIVE.swap_context(own.context), None
        self.previous, self.current, own.message = self.current, target, message
        return own.stack


_LOCAL = threading.local()


def _thread() -> _Thread:
    try:
        thread: _Thread = _LOCAL.thread
    except AttributeError:
        thread = _LOCAL.thread = _Thread()
    return thread


def getcurrent() -> "greenlet":
    return _thread().current


def _take_function(owner: "greenlet") -> Callable[..., Any]:
    function = owner.run
    vars(owner).pop("run", None)
    return function


def _visit(target: "greenlet", message: Message) -> Any:
    thread = _thread()
    if target._own.thread is not thread:
        raise error("cannot switch to a different thread")
    caller = thread.current._own
    stack = thread.activate(target, message)
    del message
    NATIVE.switch_stack(stack)
    args, options = caller.receive()
    if options:
        return (args, options) if args else options
    return args[0] if len(args) == 1 else args


class greenlet:
    run: Callable[..., Any]
    _own: _Coroutine
    error, GreenletExit, getcurrent = error, GreenletExit, staticmethod(getcurrent)

    def __new__(cls, *_args: Any, **_options: Any) -> "greenlet":
        self, thread = super().__new__(cls), _thread()
        self._own = _Coroutine(thread.current, thread)
        return self

    def __init__(self, run: Callable[..., Any] | None = None, parent: "greenlet | None" = None) -> None:
        if run is not None:
            self.run = run
        if parent is not None:
            self.parent = parent

    @property
    def parent(self) -> "greenlet | None":
        return self._own.parent

    @parent.setter
    def parent(self, parent: "greenlet") -> None:
        if not isinstance(parent, greenlet):
            raise TypeError("parent must be a greenlet")
        ancestor: greenlet | None = parent
        while ancestor is not None:
            if ancestor is self:
                raise ValueError("cyclic parent chain")
            ancestor = ancestor.parent
        if self._own.stack is not None and parent._own.thread is not self._own.thread:
            raise ValueError("parent cannot be on a different thread")
        self._own.parent, self._own.thread = parent, parent._own.thread

    @property
    def dead(self) -> bool:
        return self._own.is_dead

    @property
    def gr_context(self) -> Context | None:
        if self is not getcurrent():
            return self._own.context
        context: Context | None = NATIVE.swap_context(None)
        NATIVE.swap_context(context)
        return context

    @gr_context.setter
    def gr_context(self, context: Context | None) -> None:
        if not isinstance(context, Context | None):
            raise TypeError("greenlet context must be a contextvars.Context or None")
        if self is getcurrent():
            NATIVE.swap_context(context)
        else:
            self._own.context = context

    def switch(self, *args: Any, **options: Any) -> Any:
        return _visit(self, (None, args, options))

    def throw(self, kind: Any = GreenletExit, value: Any = None, traceback: Any = None) -> Any:
        if isinstance(kind, type) and not isinstance(value, kind):
            value = kind() if value is None else kind(value)
        failure = kind if value is None else value
        if not isinstance(failure, BaseException):
            raise TypeError("exceptions must be classes or instances of BaseException")
        if self.dead and isinstance(failure, GreenletExit):
            return failure
        return _visit(self, (failure if traceback is None else failure.with_traceback(traceback), (), {}))

    def __bool__(self) -> bool:
        return self._own.stack is not None and not self.dead

    def __del__(self) -> None:
        """Frees the stack of an abandoned greenlet. One of another thread keeps it."""
        own = self._own
        if own.stack is not None and not own.is_dead and own.parent is not None and own.thread is _thread():
            own.parent = getcurrent()
            self.throw()
