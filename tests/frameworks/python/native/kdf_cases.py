import hashlib
import random
from collections.abc import Iterator
from typing import Any

from cases import outcome


def rows() -> Iterator[tuple[object, ...]]:
    generator = random.Random(1)
    for name in [*sorted(name for name in hashlib.algorithms_guaranteed if "shake" not in name), "SHA256", "sha-512"]:
        for length in (None, 1, 150):
            password, salt = generator.randbytes(generator.randrange(200)), bytearray(generator.randbytes(generator.randrange(200)))
            yield name, hashlib.pbkdf2_hmac(name, password, salt, generator.randrange(1, 50), length).hex()
    for arguments in ((b"", b"", 1), ("a", b"", 1), (b"", 3, 1), (b"", b"", 0), (b"", b"", 1 << 32), (b"", b"", 1, 0), (b"", b"", 1.0)):
        yield arguments, outcome(hashlib.pbkdf2_hmac, "sha1", *arguments)
    changes: list[dict[str, Any]] = [{}, {"dklen": 1}, {"dklen": 99, "p": 3}, {"dklen": 0}, {"n": 3}, {"r": 0}, {"n": 1 << 16, "r": 1}, {"salt": "a"}]
    # Werkzeug's default, without and with its limit.
    changes += [{"n": 1 << 15}, {"n": 1 << 15, "maxmem": 132 << 18}, {"maxmem": 19455}, {"maxmem": 19456}]
    for change in changes:
        yield change, outcome(hashlib.scrypt, b"password", **{"salt": b"salt", "n": 16, "r": 8, "p": 1, **change})
