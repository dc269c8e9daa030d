from collections.abc import Iterator

import argon2
import bcrypt
from cases import outcome


def rows() -> Iterator[tuple[object, ...]]:
    stored = bcrypt.hashpw("pässword".encode(), b"$2b$05$abcdefghijklmnopqrstuu")
    yield stored, bcrypt.checkpw("pässword".encode(), stored), bcrypt.checkpw(b"wrong", stored)
    yield "bad salt", outcome(bcrypt.checkpw, b"a", b"b"), bcrypt.gensalt() == bcrypt.gensalt()
    yield "kdf", bcrypt.kdf(b"a", b"b", 40, 2, ignore_few_rounds=True)
    hasher = argon2.PasswordHasher()
    encoded = argon2.low_level.hash_secret(b"password", b"sixteen bytes...", 3, 65536, 4, 32, argon2.Type.ID)
    yield "own", hasher.verify(hasher.hash("a"), "a")
    yield encoded, hasher.verify(encoded, "password"), outcome(hasher.verify, encoded, "wrong"), outcome(hasher.verify, "$argon2id$", "")
