"""Moves the records of one TLS connection between the node's session and a socket or two buffers."""

import _socket
import contextlib
import threading
import weakref
from socket import socket as PlainSocket
from typing import Any, NoReturn

from componentize_py_types import Err

from .. import certificates, ciphers
from . import constants as c
from .errors import SSLEOFError, SSLError, SSLWantReadError, SSLWantWriteError, SSLZeroReturnError, from_host, unsupported

HEADER_BYTES = 5
WRITE_BYTES_MAX = 64 << 10


class MemoryBIO:
    def __init__(self) -> None:
        self._data = bytearray()
        self._is_ended = False

    @property
    def pending(self) -> int:
        return len(self._data)

    @property
    def eof(self) -> bool:
        return self._is_ended and not self._data

    def read(self, size: int = -1, /) -> bytes:
        data = bytes(self._data if size < 0 else self._data[:size])
        del self._data[: len(data)]
        return data

    def write(self, data: Any, /) -> int:
        if self._is_ended:
            raise SSLError(c.SSL_ERROR_SSL, "cannot write() after write_eof()")
        self._data += memoryview(data)
        return memoryview(data).nbytes

    def write_eof(self) -> None:
        self._is_ended = True


class BioTransport:
    def __init__(self, incoming: MemoryBIO, outgoing: MemoryBIO) -> None:
        self.incoming, self.send = incoming, outgoing.write

    def receive(self, size: int) -> bytes:
        if not (self.incoming.pending or self.incoming.eof):
            raise BlockingIOError
        return self.incoming.read(size)


class SocketTransport:
    def __init__(self, socket: Any) -> None:
        # The socket owns the connection, and closes when its last user drops it.
        self.socket: Any = weakref.ref(socket)

    def receive(self, size: int) -> bytes:
        return PlainSocket.recv(self.socket(), size)

    def send(self, data: bytes) -> int:
        return _socket.socket.send(self.socket(), data)


Transport = BioTransport | SocketTransport


class Certificate(bytes):
    def public_bytes(self, format: int = c.ENCODING_PEM) -> bytes | str:
        return bytes(self) if format == c.ENCODING_DER else certificates.to_pem(self)


class Connection:
    server_side = session_reused = False
    session = None

    def __init__(self, context: Any, host: Any, transport: Transport, name: str | None, verifies: bool, suites: frozenset[str]) -> None:
        self.context, self.host, self.transport, self.server_hostname = context, host, transport, name
        self.verifies, self.suites = verifies, suites
        self.plaintext, self.unsent = MemoryBIO(), bytearray()
        self.sending = threading.Lock()
        self.header, self.record_left = b"", 0
        # How much of an interrupted `write` is already encrypted. The caller repeats that call.
        self.taken = 0
        self.negotiated: Any = None
        self.failure: SSLError | None = None
        self.peer_has_closed = self.has_closed = False
        self.process(b"")

    def fail(self, error: SSLError) -> NoReturn:
        self.failure = error
        self.unsent += self.host.close()
        with contextlib.suppress(OSError):
            self.flush()
        raise error from None

    def process(self, data: bytes) -> None:
        try:
            progress = self.host.receive(data)
        except Err as error:
            self.fail(from_host(error.value))
        self.unsent += progress.ciphertext
        self.peer_has_closed = progress.is_closed
        if self.negotiated is None and not progress.is_handshaking:
            negotiated = self.host.describe()
            if negotiated.version == "TLSv1.2" and negotiated.cipher not in self.suites:
                self.fail(SSLError(c.SSL_ERROR_SSL, f"the server chose {negotiated.cipher}, which set_ciphers excludes"))
            self.negotiated = negotiated
        self.plaintext.write(progress.plaintext)

    def flush(self) -> None:
        try:
            while self.unsent:
                # One thread may write while another reads.
                with self.sending:
                    del self.unsent[: self.transport.send(bytes(self.unsent))]
        except BlockingIOError:
            raise SSLWantWriteError(c.SSL_ERROR_WANT_WRITE, "The operation did not complete (write)") from None

    def receive(self) -> None:
        """Never reads past a record: `select` must see the next one, and plain text may follow the last."""
        try:
            data = self.transport.receive(self.record_left or HEADER_BYTES - len(self.header))
        except BlockingIOError:
            raise SSLWantReadError(c.SSL_ERROR_WANT_READ, "The operation did not complete (read)") from None
        if not data:
            if self.negotiated is None or not self.context.options & c.OP_IGNORE_UNEXPECTED_EOF:
                raise SSLEOFError(c.SSL_ERROR_EOF, "[SSL: UNEXPECTED_EOF_WHILE_READING] EOF occurred in violation of protocol")
            self.peer_has_closed = True
            return
        if self.record_left:
            self.record_left -= len(data)
        else:
            self.header += data
            if len(self.header) == HEADER_BYTES:
                self.header, self.record_left = b"", int.from_bytes(self.header[3:])
        self.process(data)

    def do_handshake(self) -> None:
        if self.failure:
            raise self.failure
        while self.negotiated is None:
            self.flush()
            self.receive()
        if not self.taken:
            self.flush()

    def read(self, size: int, buffer: Any = None, /) -> bytes | int:
        if buffer is not None:
            buffer = memoryview(buffer).cast("B")
            size = size if 0 < size <= len(buffer) else len(buffer)
        if size < 0:
            raise ValueError("size should not be negative")
        self.do_handshake()
        while size and not (self.plaintext.pending or self.peer_has_closed):
            self.receive()
        data = self.plaintext.read(size)
        if buffer is None:
            return data
        buffer[: len(data)] = data
        return len(data)

    def write(self, data: Any, /) -> int:
        self.do_handshake()
        if self.has_closed:
            raise SSLZeroReturnError(c.SSL_ERROR_ZERO_RETURN, "TLS/SSL connection has been closed (EOF)")
        with memoryview(data) as whole, whole.cast("B") as view:
            if self.taken > len(view):
                raise SSLError(c.SSL_ERROR_SSL, "[SSL: BAD_LENGTH] an interrupted write must be repeated with the same data")
            self.flush()
            while part := bytes(view[self.taken : self.taken + WRITE_BYTES_MAX]):
                try:
                    self.unsent += self.host.send(part)
                except Err as error:
                    self.fail(from_host(error.value))
                self.taken += len(part)
                self.flush()
            self.taken = 0
            return len(view)

    def shutdown(self) -> Any:
        if self.failure:
            raise self.failure
        if not self.has_closed:
            self.has_closed = True
            self.unsent += self.host.close()
        self.flush()
        while not self.peer_has_closed:
            self.receive()
            if self.plaintext.pending:
                raise SSLError(c.SSL_ERROR_SSL, "[SSL: APPLICATION_DATA_AFTER_CLOSE_NOTIFY] application data after close notify")
        return self.transport.socket() if isinstance(self.transport, SocketTransport) else None

    def pending(self) -> int:
        return self.plaintext.pending

    def getpeercert(self, binary_form: bool = False, /) -> Any:
        if self.negotiated is None:
            raise ValueError("handshake not done yet")
        der = self.negotiated.certificates[0]
        return der if binary_form else certificates.describe(der) if self.verifies else {}

    def get_unverified_chain(self) -> list[Certificate] | None:
        return list(map(Certificate, self.negotiated.certificates)) if self.negotiated else None

    def get_verified_chain(self) -> NoReturn:
        raise unsupported("get_verified_chain")

    def get_channel_binding(self, cb_type: str = "tls-unique") -> NoReturn:
        raise ValueError(f"{cb_type!r} channel binding type not implemented")

    def version(self) -> str | None:
        return self.negotiated.version if self.negotiated else None

    def selected_alpn_protocol(self) -> str | None:
        return self.negotiated.alpn if self.negotiated else None

    def cipher(self) -> tuple[str, str, int] | None:
        if self.negotiated is None:
            return None
        name = self.negotiated.cipher
        return ciphers.SUITES.get(name, [name])[0], self.negotiated.version, 128 if "AES_128" in name else 256

    def compression(self) -> None:
        """There is none."""

    def shared_ciphers(self) -> None:
        """Only a server has them."""
