"""Finds the application in its module, and tells its kind."""

import ast
import functools
import inspect
import logging
import sys
from typing import Any

DEFAULT_ATTRIBUTES = ("app", "application")


class EntryError(Exception):
    """The entry of euston.toml names no application."""


def find(module: Any, attribute: str) -> Any:
    """Evaluates a name such as `api.app`, or a call with literal arguments."""
    attribute = attribute or next((name for name in DEFAULT_ATTRIBUTES if hasattr(module, name)), "app")
    try:
        node = ast.parse(attribute, mode="eval").body
        call = node if isinstance(node, ast.Call) else None
        app = functools.reduce(getattr, ast.unparse(call.func if call else node).split("."), module)
        args = [ast.literal_eval(value) for value in call.args] if call else []
        options = {str(keyword.arg): ast.literal_eval(keyword.value) for keyword in call.keywords} if call else {}
    except (SyntaxError, ValueError, AttributeError):
        raise EntryError(
            f"the module {module.__name__} has no {attribute!r}; in euston.toml, end `entry` with the "
            "application's name or its factory, as in :app or :create_app()"
        ) from None
    if call:
        app = app(*args, **options)
    if not (accepts(app, 2) or accepts(app, 3)):
        raise EntryError(f"{module.__name__}:{attribute} is no ASGI or WSGI application; if it is a factory, add () to `entry`")
    return app


def accepts(function: Any, count: int) -> bool:
    try:
        inspect.signature(function).bind(*[None] * count)
    except (TypeError, ValueError):
        return False
    return True


def is_asgi(app: Any) -> bool:
    return inspect.iscoroutinefunction(app) or inspect.iscoroutinefunction(type(app).__call__) or not accepts(app, 2)


def log_django_errors() -> None:
    """Without DEBUG or LOGGING, Django only mails the exception of a failed request."""
    conf = sys.modules.get("django.conf")
    if conf and conf.settings.configured and not (conf.settings.DEBUG or conf.settings.LOGGING):
        handler = logging.StreamHandler()
        handler.setLevel(logging.ERROR)
        logging.getLogger("django").addHandler(handler)
