"""The module `_ssl`, on the node's TLS client. The standard library's own `ssl` runs on top of it.

It must not import asyncio, which would find no `ssl`.
"""

import os

from .connection import MemoryBIO
from .constants import *  # noqa: F403
from .context import Context as _SSLContext
from .context import get_default_verify_paths
from .errors import SSLCertVerificationError, SSLEOFError, SSLError, SSLSyscallError, SSLWantReadError, SSLWantWriteError, SSLZeroReturnError

__all__ = [
    "MemoryBIO",
    "SSLCertVerificationError",
    "SSLEOFError",
    "SSLError",
    "SSLSyscallError",
    "SSLWantReadError",
    "SSLWantWriteError",
    "SSLZeroReturnError",
    "_SSLContext",
    "get_default_verify_paths",
]

# urllib3 selects its code by these.
OPENSSL_VERSION = "OpenSSL 3.0.0 (compatible; rustls)"
OPENSSL_VERSION_INFO = _OPENSSL_API_VERSION = (3, 0, 0, 0, 0)
OPENSSL_VERSION_NUMBER = 0x3000_0000
_DEFAULT_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
PURPOSES = [
    (129, "serverAuth", "TLS Web Server Authentication", "1.3.6.1.5.5.7.3.1"),
    (130, "clientAuth", "TLS Web Client Authentication", "1.3.6.1.5.5.7.3.2"),
]


class SSLSession:
    """No connection has one: a guest cannot save or restore a session."""


def txt2obj(txt: str | int, name: bool = False) -> tuple[int, str, str, str]:
    for purpose in PURPOSES:
        if txt in purpose:
            return purpose
    raise ValueError(f"unknown object {txt!r}")


nid2obj = txt2obj


def RAND_bytes(count: int, /) -> bytes:
    return os.urandom(count)


def RAND_status() -> bool:
    return True


def RAND_add(string: object, entropy: float, /) -> None:
    """The node's generator needs no seed."""
