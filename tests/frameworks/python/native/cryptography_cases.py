from collections.abc import Iterator
from datetime import datetime

from cases import outcome
from cryptography import x509
from cryptography.fernet import Fernet
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, x25519
from cryptography.hazmat.primitives.ciphers import aead
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

KEY = bytes(range(32))


def rows() -> Iterator[tuple[object, ...]]:
    for cipher in (aead.AESGCM(KEY), aead.ChaCha20Poly1305(KEY), aead.AESCCM(KEY)):
        sealed = cipher.encrypt(KEY[:12], b"text" * 20, b"header")
        yield sealed.hex(), outcome(cipher.decrypt, KEY[:12], sealed, b"other")
    fernet = Fernet(Fernet.generate_key())
    yield fernet.decrypt(fernet.encrypt(b"text")), outcome(fernet.decrypt, b"text")
    yield "hkdf", HKDF(hashes.SHA512(), 70, None, b"").derive(KEY).hex()
    own = x25519.X25519PrivateKey.from_private_bytes(KEY)
    yield "x25519", own.exchange(own.public_key()).hex()
    for curve in (ec.SECP256R1(), ec.SECP384R1(), ec.SECP521R1()):
        yield curve.name, ec.derive_private_key(12345, curve).sign(b"text", ec.ECDSA(hashes.SHA256(), deterministic_signing=True)).hex()

    key, scheme = rsa.generate_private_key(65537, 2048), (padding.PKCS1v15(), hashes.SHA256())
    signature = key.sign(b"text", *scheme)
    yield "rsa", hex(pow(int.from_bytes(signature), 65537, key.public_key().public_numbers().n)), outcome(key.public_key().verify, signature, b"other", *scheme)
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"a"))
    yield serialization.load_pem_private_key(pem, b"a").public_key() == key.public_key(), outcome(serialization.load_pem_private_key, pem, b"b")

    signer, name = ed25519.Ed25519PrivateKey.from_private_bytes(KEY), x509.Name.from_rfc4514_string("CN=shop")
    certificate = x509.CertificateBuilder(name, name, signer.public_key(), 1, datetime(2020, 1, 1), datetime(2060, 1, 1)).sign(signer, None)
    der = certificate.public_bytes(serialization.Encoding.DER)
    yield der.hex(), x509.load_der_x509_certificate(der).not_valid_after_utc, outcome(x509.load_der_x509_certificate, der[:-1])
