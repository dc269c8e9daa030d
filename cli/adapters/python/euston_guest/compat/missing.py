"""Supplies what programs expect of an ordinary machine."""

from typing import Any

from ..pbkdf2 import pbkdf2_hmac


def patch_hashlib(module: Any) -> None:
    module.pbkdf2_hmac = pbkdf2_hmac


def do_not_serve(*_args: Any, **_options: Any) -> None:
    """Replaces the start of a server, which some programs have at their top level. The node serves."""


def patch_flask(module: Any) -> None:
    module.Flask.run = do_not_serve


def patch_uvicorn(module: Any) -> None:
    module.run = do_not_serve


PATCHES = {"hashlib": patch_hashlib, "flask": patch_flask, "uvicorn": patch_uvicorn}
