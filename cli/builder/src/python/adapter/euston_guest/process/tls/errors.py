"""The exceptions of `ssl`."""

from typing import Any

from .constants import SSL_ERROR_SSL

# OpenSSL's codes and messages, which programs compare.
VERIFICATION = {
    "UNKNOWN_ISSUER": (20, "unable to get local issuer certificate"),
    "EXPIRED": (10, "certificate has expired"),
    "NOT_YET_VALID": (9, "certificate is not yet valid"),
    "WRONG_NAME": (62, "Hostname mismatch"),
    "BAD_CERTIFICATE": (28, "certificate rejected"),
}


class SSLError(OSError):
    __module__ = "ssl"
    library = "SSL"
    reason: str | None = None

    def __init_subclass__(cls) -> None:
        if cls.__module__ == __name__:
            cls.__module__ = "ssl"

    def __str__(self) -> str:
        return self.strerror if isinstance(self.strerror, str) else str(self.args)


class SSLCertVerificationError(SSLError, ValueError):
    reason = "CERTIFICATE_VERIFY_FAILED"
    verify_code: int
    verify_message: str


class SSLEOFError(SSLError):
    reason = "UNEXPECTED_EOF_WHILE_READING"


class SSLSyscallError(SSLError):
    pass


class SSLWantReadError(SSLError):
    pass


class SSLWantWriteError(SSLError):
    pass


class SSLZeroReturnError(SSLError):
    pass


def unsupported(what: str) -> SSLError:
    return SSLError(SSL_ERROR_SSL, f"TLS on Euston does not support {what}")


def from_host(failure: Any) -> SSLError:
    if failure.kind.name not in VERIFICATION:
        return SSLError(SSL_ERROR_SSL, f"[SSL] {failure.message}")
    code, message = VERIFICATION[failure.kind.name]
    error = SSLCertVerificationError(SSL_ERROR_SSL, f"[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: {message} ({failure.message})")
    error.verify_code, error.verify_message = code, message
    return error
