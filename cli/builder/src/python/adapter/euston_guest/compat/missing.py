"""Supplies what programs expect of an ordinary machine."""

import re
from typing import Any

from .. import kdf

# An SPKI or a certificate with the identifier of RSA, DSA, ECDSA or an Edwards curve, or the start of a PKCS #1 key.
DER_KEY = re.compile(rb"\x30.{1,3}\x30.*\x06([\x07\x09]\x2a\x86\x48|\x03\x2b\x65[\x6e-\x71])|\x30(\x81.|\x82..)\x02(\x81.|\x82..)\x00", re.DOTALL)


def patch_hashlib(module: Any) -> None:
    module.pbkdf2_hmac, module.scrypt = kdf.pbkdf2_hmac, kdf.scrypt
    module.__all__ += ("pbkdf2_hmac", "scrypt")


def patch_jwt(module: Any) -> None:
    """PyJWT refuses a DER public key as an HMAC secret only with the package cryptography."""
    if not module.has_crypto:
        module.HMACAlgorithm._is_der_key = staticmethod(lambda key: bool(DER_KEY.match(key)))


def patch_django_context(module: Any) -> None:
    """Django before 5.2.8 copies a template's context with `copy(super())`, whose meaning CPython 3.14 has changed."""

    def duplicate(context: Any) -> Any:
        other = object.__new__(type(context))
        vars(other).update(vars(context), dicts=list(context.dicts))
        return other

    if "super" in module.BaseContext.__copy__.__code__.co_names:
        module.BaseContext.__copy__ = duplicate


def do_not_serve(*_args: Any, **_options: Any) -> None:
    """Replaces the start of a server, which some programs have at their top level. The node serves."""


def patch_flask(module: Any) -> None:
    module.Flask.run = do_not_serve


def patch_uvicorn(module: Any) -> None:
    module.run = do_not_serve


PATCHES = {
    "hashlib": patch_hashlib,
    "jwt.algorithms": patch_jwt,
    "django.template.context": patch_django_context,
    "flask": patch_flask,
    "uvicorn": patch_uvicorn,
}
