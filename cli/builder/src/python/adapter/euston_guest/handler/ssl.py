"""Stands in for `ssl`, which CPython lacks on WASI and many packages import.

The node encrypts HTTP requests and verifies their servers. A context has no effect on that, and cannot encrypt a socket.
"""

import enum
from typing import Any, NoReturn

OPENSSL_VERSION = "OpenSSL 3 (stand-in)"
OPENSSL_VERSION_INFO = (3, 0, 0, 0, 15)
OPENSSL_VERSION_NUMBER = 0x3000000F
HAS_SNI = HAS_ALPN = HAS_TLSv1_2 = HAS_TLSv1_3 = HAS_NEVER_CHECK_COMMON_NAME = True
PROTOCOL_TLS = PROTOCOL_SSLv23 = 2
PROTOCOL_TLSv1, PROTOCOL_TLSv1_1, PROTOCOL_TLSv1_2, PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER = 3, 4, 5, 16, 17

VerifyMode = enum.IntEnum("VerifyMode", {"CERT_NONE": 0, "CERT_OPTIONAL": 1, "CERT_REQUIRED": 2})
VerifyFlags = enum.IntFlag("VerifyFlags", "VERIFY_CRL_CHECK_LEAF VERIFY_X509_STRICT VERIFY_X509_TRUSTED_FIRST VERIFY_X509_PARTIAL_CHAIN")
Options = enum.IntFlag("Options", "OP_ALL OP_NO_SSLv2 OP_NO_SSLv3 OP_NO_TLSv1 OP_NO_TLSv1_1 OP_NO_TLSv1_2 OP_NO_TLSv1_3 OP_NO_COMPRESSION OP_NO_TICKET")
TLSVersion = enum.IntEnum("TLSVersion", "MINIMUM_SUPPORTED SSLv3 TLSv1 TLSv1_1 TLSv1_2 TLSv1_3 MAXIMUM_SUPPORTED")
Purpose = enum.Enum("Purpose", "SERVER_AUTH CLIENT_AUTH")
globals().update({**VerifyMode.__members__, **VerifyFlags.__members__, **Options.__members__})


class SSLError(OSError):
    pass


class SSLCertVerificationError(SSLError, ValueError):
    pass


CertificateError = SSLCertVerificationError
# Packages name these in annotations and `except` clauses. Nothing creates them.
for _name in ("SSLEOFError", "SSLSyscallError", "SSLWantReadError", "SSLWantWriteError", "SSLZeroReturnError"):
    globals()[_name] = type(_name, (SSLError,), {})
for _name in ("SSLSocket", "SSLObject", "SSLSession", "MemoryBIO"):
    globals()[_name] = type(_name, (), {})


class SSLContext:
    check_hostname = hostname_checks_common_name = True
    verify_mode = VerifyMode.CERT_REQUIRED
    verify_flags = options = 0
    minimum_version, maximum_version = TLSVersion.TLSv1_2, TLSVersion.MAXIMUM_SUPPORTED
    post_handshake_auth = keylog_filename = None

    def __init__(self, protocol: int = PROTOCOL_TLS_CLIENT) -> None:
        self.protocol = protocol

    def _configure(self, *args: Any, **options: Any) -> None:
        """The node's settings apply. If it rejects a certificate, the error says so."""

    load_verify_locations = load_default_certs = set_default_verify_paths = set_alpn_protocols = set_ciphers = _configure

    def load_cert_chain(self, *args: Any, **options: Any) -> NoReturn:
        raise SSLError("client certificates are not supported in a sandbox")

    def wrap_socket(self, *args: Any, **options: Any) -> NoReturn:
        raise SSLError("a sandbox has TLS only for HTTP requests through urllib, requests, urllib3 or httpx")

    wrap_bio = wrap_socket


def create_default_context(*args: Any, **options: Any) -> SSLContext:
    return SSLContext()


_create_default_https_context = _create_unverified_context = _create_stdlib_context = create_default_context
