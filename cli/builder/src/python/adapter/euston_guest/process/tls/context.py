"""The settings of TLS connections. One that restricts connections is enforced, or raises an error."""

import binascii
import functools
import os
import re
from collections.abc import Callable
from typing import Any, NoReturn

from componentize_py_types import Err

from ...phase import require_sandbox
from .. import certificates, ciphers
from ..bindings import tls
from . import constants as c
from .connection import BioTransport, Connection, MemoryBIO, SocketTransport, Transport
from .errors import SSLError, from_host, unsupported

BEGIN = "-----BEGIN CERTIFICATE-----"
FIXED_VERSIONS = {c.PROTOCOL_TLSv1: c.PROTO_TLSv1, c.PROTOCOL_TLSv1_1: c.PROTO_TLSv1_1, c.PROTOCOL_TLSv1_2: c.PROTO_TLSv1_2}
VERSION_LIMITS = {c.PROTO_MINIMUM_SUPPORTED: c.PROTO_TLSv1_2, c.PROTO_MAXIMUM_SUPPORTED: c.PROTO_TLSv1_3}
KNOWN_FLAGS = c.VERIFY_X509_STRICT | c.VERIFY_X509_TRUSTED_FIRST | c.VERIFY_X509_PARTIAL_CHAIN | c.VERIFY_ALLOW_PROXY_CERTS


def get_default_verify_paths() -> tuple[str, str, str, str]:
    return "SSL_CERT_FILE", "/etc/ssl/certs/ca-certificates.crt", "SSL_CERT_DIR", "/etc/ssl/certs"


def read_pem(path: Any) -> str:
    with open(os.fspath(path), "rb") as file:
        return file.read().decode("ascii", "ignore")


@functools.lru_cache(maxsize=8)
def host_context(verify: Any, roots: tuple[str, ...], identity: str, alpn: tuple[str, ...], tls12: bool, tls13: bool) -> Any:
    """Many clients create a context for each request, and parsing the roots is slow."""
    require_sandbox("uses TLS")
    try:
        return tls.Context.create(tls.Settings(verify, "\n".join(roots), identity, list(alpn), tls12, tls13))
    except Err as error:
        raise from_host(error.value) from None


def setting(name: str, check: Callable[[Any, Any], None] | None = None) -> Any:
    """`ssl.SSLContext` overrides these attributes, and needs descriptors in its base class."""

    def store(context: Any, value: Any) -> None:
        if check:
            check(context, value)
        context._settings[name] = value

    return property(lambda context: context._settings.get(name), store)


def check_mode(context: Any, mode: int) -> None:
    if mode not in (c.CERT_NONE, c.CERT_OPTIONAL, c.CERT_REQUIRED):
        raise ValueError("invalid value for verify_mode")
    if mode == c.CERT_NONE and context.check_hostname:
        raise ValueError("Cannot set verify_mode to CERT_NONE when check_hostname is enabled.")


def require_chain(context: Any, checks_name: bool) -> None:
    if checks_name and context.verify_mode == c.CERT_NONE:
        context.verify_mode = c.CERT_REQUIRED


def check_flags(_context: Any, flags: int) -> None:
    if int(flags) & ~KNOWN_FLAGS:
        raise unsupported(f"revocation lists, or other verify_flags in {int(flags):#x}")


def check_version(_context: Any, version: int) -> None:
    if version not in VERSION_LIMITS and not c.PROTO_SSLv3 <= version <= c.PROTO_TLSv1_3:
        raise ValueError(f"Unsupported TLS/SSL version {version:#x}")


def refused_setting(name: str) -> Any:
    def check(_context: Any, value: object) -> None:
        if value:
            raise unsupported(name)

    return setting(name, check)


def refused_method(name: str) -> Any:
    def method(*_args: object, **_options: object) -> NoReturn:
        raise unsupported(name)

    return method


class Context:
    _settings: dict[str, Any]
    _roots: tuple[str, ...] = ()
    _identity = ""
    _alpn: tuple[str, ...] = ()
    _suites = frozenset(ciphers.SUITES)
    _host_flags = c.HOSTFLAG_NEVER_CHECK_SUBJECT
    # As in a CPython without the feature. Clients test for this before they enable it.
    post_handshake_auth = None
    security_level = property(lambda _: 2)

    protocol, options = setting("protocol"), setting("options")
    verify_mode, verify_flags = setting("verify_mode", check_mode), setting("verify_flags", check_flags)
    check_hostname = setting("check_hostname", require_chain)
    minimum_version, maximum_version = setting("minimum_version", check_version), setting("maximum_version", check_version)
    keylog_filename, sni_callback, _msg_callback = map(refused_setting, ("keylog_filename", "sni_callback", "_msg_callback"))
    set_ecdh_curve, load_dh_params, set_psk_client_callback = map(refused_method, ("set_ecdh_curve", "load_dh_params", "pre-shared keys"))

    def __new__(cls, protocol: int) -> "Context":
        if protocol not in (c.PROTOCOL_TLS, c.PROTOCOL_TLS_CLIENT, c.PROTOCOL_TLS_SERVER, *FIXED_VERSIONS):
            raise ValueError(f"invalid or unsupported protocol version {protocol}")
        self, is_client = object.__new__(cls), protocol == c.PROTOCOL_TLS_CLIENT
        self._settings = {
            "protocol": protocol,
            "options": c.OP_ALL | c.OP_NO_SSLv3 | c.OP_NO_COMPRESSION | c.OP_CIPHER_SERVER_PREFERENCE | c.OP_ENABLE_MIDDLEBOX_COMPAT,
            "verify_mode": c.CERT_REQUIRED if is_client else c.CERT_NONE,
            "verify_flags": c.VERIFY_X509_TRUSTED_FIRST,
            "check_hostname": is_client,
            "minimum_version": FIXED_VERSIONS.get(protocol, c.PROTO_TLSv1_2),
            "maximum_version": FIXED_VERSIONS.get(protocol, c.PROTO_MAXIMUM_SUPPORTED),
        }
        return self

    def load_verify_locations(self, cafile: Any = None, capath: Any = None, cadata: Any = None) -> None:
        if cafile is None and capath is None and cadata is None:
            raise TypeError("cafile, capath and cadata cannot be all omitted")
        texts = [] if cafile is None else [read_pem(cafile)]
        if isinstance(cadata, str):
            texts.append(cadata.encode("ascii").decode())
        elif cadata is not None:
            texts.append("".join(certificates.to_pem(der) for _, _, der in certificates.split(bytes(cadata))))
        if not all(BEGIN in text for text in texts):
            raise SSLError(c.SSL_ERROR_SSL, "[X509: NO_CERTIFICATE_OR_CRL_FOUND] no certificate found")
        for directory in [] if capath is None else filter(os.path.isdir, os.fsdecode(capath).split(":")):
            # OpenSSL finds only the names that `openssl rehash` makes.
            texts += [read_pem(f"{directory}/{name}") for name in sorted(os.listdir(directory)) if re.fullmatch(r"[0-9a-f]{8}\.\d+", name)]
        self._roots = tuple(dict.fromkeys([*self._roots, *texts]))

    def set_default_verify_paths(self) -> None:
        file_variable, file, directory_variable, directory = get_default_verify_paths()
        file = os.environ.get(file_variable, file)
        if os.path.isfile(file) and (text := read_pem(file)) not in self._roots:
            self._roots += (text,)
        self.load_verify_locations(capath=os.environ.get(directory_variable, directory))

    def get_ca_certs(self, binary_form: bool = False) -> list[Any]:
        found = [binascii.a2b_base64(block.partition("-")[0]) for text in self._roots for block in text.split(BEGIN)[1:]]
        return [der if binary_form else certificates.describe(der) for der in found]

    def cert_store_stats(self) -> dict[str, int]:
        count = sum(text.count(BEGIN) for text in self._roots)
        return {"x509": count, "crl": 0, "x509_ca": count}

    def load_cert_chain(self, certfile: Any, keyfile: Any = None, password: Any = None) -> None:
        identity = "\n".join(dict.fromkeys(read_pem(path) for path in (certfile, keyfile or certfile))) + "\n"
        if re.search("BEGIN ENCRYPTED|Proc-Type: *4,ENCRYPTED", identity):
            raise unsupported("encrypted private keys; keep the decrypted key in a Secret")
        if BEGIN not in identity:
            raise SSLError(c.SSL_ERROR_SSL, f"[SSL] {certfile} has no certificate")
        host_context(tls.Verification.NOTHING, (), identity, (), True, True)
        self._identity = identity

    def set_ciphers(self, cipherlist: str, /) -> None:
        suites = ciphers.select(cipherlist)
        if not suites:
            raise unsupported(f"any cipher of {cipherlist!r}")
        self._suites = frozenset(suites)

    def _set_alpn_protocols(self, encoded: bytes) -> None:
        self._alpn = ()
        while encoded:
            self._alpn += (encoded[1 : encoded[0] + 1].decode("ascii"),)
            encoded = encoded[encoded[0] + 1 :]

    def _wrap_socket(self, sock: Any, server_side: bool, server_hostname: str | None = None, *, owner: Any = None, session: Any = None) -> Connection:
        return self._connect(SocketTransport(sock), server_side, server_hostname)

    def _wrap_bio(self, incoming: MemoryBIO, outgoing: MemoryBIO, server_side: bool, server_hostname: str | None = None, *, owner: Any = None, session: Any = None) -> Connection:
        return self._connect(BioTransport(incoming, outgoing), server_side, server_hostname)

    def _allows(self, version: int, option: int) -> bool:
        low, high = (VERSION_LIMITS.get(limit, limit) for limit in (self.minimum_version, self.maximum_version))
        return bool(low <= version <= high) and not self.options & option

    def _connect(self, transport: Transport, server_side: bool, name: str | None) -> Connection:
        if server_side or self.protocol == c.PROTOCOL_TLS_SERVER:
            raise unsupported("the server's side of a connection; an Ingress terminates TLS")
        versions = self._allows(c.PROTO_TLSv1_2, c.OP_NO_TLSv1_2), self._allows(c.PROTO_TLSv1_3, c.OP_NO_TLSv1_3)
        if not any(versions):
            raise unsupported("other versions than 1.2 and 1.3")
        verifies = self.verify_mode != c.CERT_NONE
        verify = tls.Verification.CHAIN_AND_NAME if self.check_hostname else tls.Verification.CHAIN if verifies else tls.Verification.NOTHING
        try:
            session = host_context(verify, self._roots if verifies else (), self._identity, self._alpn, *versions).connect(name or "")
        except Err as error:
            raise from_host(error.value) from None
        return Connection(self, session, transport, name, verifies, self._suites)
