"""`hashlib.pbkdf2_hmac` and `hashlib.scrypt`, which CPython has only with OpenSSL. This checks the arguments, and `_extension` computes."""

import re
from operator import index
from typing import Any

from .extension import extension

INT_MAX = 2**31 - 1
# OpenSSL's limit for `maxmem=0`.
SCRYPT_DEFAULT_BYTES = 32 << 20


def to_bytes(value: Any) -> bytes:
    return memoryview(value).tobytes()


def pbkdf2_hmac(hash_name: str, password: Any, salt: Any, iterations: int, dklen: int | None = None) -> bytes:
    """Derives a key with PBKDF2 (RFC 8018)."""
    name = re.sub(r"^sha2?-", "sha", str.lower(hash_name)).replace("-", "_").replace("/", "_")
    password, salt = to_bytes(password), to_bytes(salt)
    for what, value in (("iteration value", iterations), ("key length", 1 if dklen is None else dklen)):
        if index(value) < 1:
            raise ValueError(f"{what} must be greater than 0.")
    key: bytes = extension().pbkdf2(name, password, salt, iterations, dklen or 0)
    return key


def scrypt(password: Any, *, salt: Any, n: int, r: int, p: int, maxmem: int = 0, dklen: int = 64) -> bytes:
    """Derives a key with scrypt (RFC 7914)."""
    password, salt = to_bytes(password), to_bytes(salt)
    n, r, p, maxmem, dklen = map(index, (n, r, p, maxmem, dklen))
    if n < 2 or n & (n - 1):
        raise ValueError("n must be a power of 2.")
    if not (0 <= maxmem <= INT_MAX and 0 < dklen <= INT_MAX):
        raise ValueError(f"maxmem must be from 0, and dklen from 1, to {INT_MAX}")
    if r < 1 or p < 1 or n.bit_length() > 16 * r:
        raise ValueError("invalid combination of n, r and p")
    needed = 128 * r * (n + p + 2)
    if needed > (maxmem or SCRYPT_DEFAULT_BYTES):
        raise ValueError(f"memory limit exceeded: n, r and p need a maxmem of {needed}")
    key: bytes = extension().scrypt(password, salt, n.bit_length() - 1, r, p, dklen)
    return key
