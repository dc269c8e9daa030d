"""`hashlib.pbkdf2_hmac`, which CPython has only with OpenSSL."""

import hashlib


def pbkdf2_hmac(hash_name: str, password: bytes, salt: bytes, iterations: int, dklen: int | None = None) -> bytes:
    """RFC 8018, section 5.2."""
    inner, outer = hashlib.new(hash_name), hashlib.new(hash_name)
    size = outer.digest_size
    dklen = size if dklen is None else dklen
    if iterations < 1 or dklen < 1:
        raise ValueError("the iterations and the key length must be greater than 0")
    key = hashlib.new(hash_name, password).digest() if len(password) > inner.block_size else bytes(password)
    key = key.ljust(inner.block_size, b"\0")
    inner.update(bytes(byte ^ 0x36 for byte in key))
    outer.update(bytes(byte ^ 0x5C for byte in key))
    new_inner, new_outer, to_number = inner.copy, outer.copy, int.from_bytes
    derived = b""
    while len(derived) < dklen:
        digest, block = bytes(salt) + (len(derived) // size + 1).to_bytes(4), 0
        for _ in range(iterations):
            first, second = new_inner(), new_outer()
            first.update(digest)
            second.update(first.digest())
            digest = second.digest()
            block ^= to_number(digest)
        derived += block.to_bytes(size)
    return derived[:dklen]
