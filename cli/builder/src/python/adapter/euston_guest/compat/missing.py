"""Supplies what programs expect of an ordinary machine."""

from typing import Any

from ..pbkdf2 import pbkdf2_hmac


def patch_hashlib(module: Any) -> None:
    module.pbkdf2_hmac = pbkdf2_hmac


def patch_werkzeug(module: Any) -> None:
    """Its default method is scrypt, which needs OpenSSL. A hash names its method, so any Werkzeug can check these."""
    generate = module.generate_password_hash
    generate.__defaults__ = tuple("pbkdf2" if value == "scrypt" else value for value in generate.__defaults__)


def do_not_serve(*_args: Any, **_options: Any) -> None:
    """Replaces the start of a server, which some programs have at their top level. The node serves."""


def patch_flask(module: Any) -> None:
    module.Flask.run = do_not_serve


def patch_uvicorn(module: Any) -> None:
    module.run = do_not_serve


PATCHES = {"hashlib": patch_hashlib, "werkzeug.security": patch_werkzeug, "flask": patch_flask, "uvicorn": patch_uvicorn}
