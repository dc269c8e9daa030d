"""Corrects wasi-libc's sockets where they differ from those of Linux. The descriptors stay libc's own."""

import _socket
import errno
import ipaddress
import os
from typing import Any

from .. import phase
from .native import NATIVE

# Programs often pass the numbers of Linux, which are the indices here.
DIRECTIONS = _socket.SHUT_RD, _socket.SHUT_WR, _socket.SHUT_RDWR
# That of wasi-libc, which refuses such a socket.
AF_UNIX = 3


def is_own_server() -> bool:
    """Whether euston.toml has `protocol`, so that requests arrive on a socket that the program opens."""
    return os.environ.get("EUSTON_OWN_SOCKET") == "true"


def bind(socket: Any, address: Any, /) -> None:
    """libc takes an empty host for the loopback address."""
    if isinstance(address, tuple) and len(address) > 1:
        if address[0] in ("", b""):
            address = ("::" if socket.family == _socket.AF_INET6 else "0.0.0.0", *address[1:])
        if socket.type == _socket.SOCK_STREAM and str(address[1]) == os.environ.get("PORT") and not is_own_server():
            phase.warn('the node serves this port; for a program that runs its own server, write `protocol = "http"` at the top of euston.toml')
    _socket.socket.bind(socket, address)


def getsockname(socket: Any) -> Any:
    """libc fails for an unbound socket, and traps after a failed connection."""
    try:
        if socket.type != _socket.SOCK_STREAM or not socket.getsockopt(_socket.SOL_SOCKET, _socket.SO_ERROR):
            return _socket.socket.getsockname(socket)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    return ("::", 0, 0, 0) if socket.family == _socket.AF_INET6 else ("0.0.0.0", 0)


def shutdown(socket: Any, how: int, /) -> None:
    if not 0 <= how < len(DIRECTIONS):
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
    _socket.socket.shutdown(socket, DIRECTIONS[how])


def require_numeric(host: Any, port: Any, flags: int) -> None:
    try:
        if flags & _socket.AI_NUMERICHOST and host is not None:
            ipaddress.ip_address(os.fsdecode(host))
        if flags & _socket.AI_NUMERICSERV and port:
            int(port)
    except ValueError:
        raise _socket.gaierror(_socket.EAI_NONAME, "Name or service not known") from None


def getnameinfo(address: Any, flags: int, /) -> tuple[str, str]:
    """libc has none. An address has no name, so the result is numeric."""
    require_numeric(address[0], None, _socket.AI_NUMERICHOST)
    if flags & _socket.NI_NAMEREQD:
        raise _socket.gaierror(_socket.EAI_NONAME, "Name or service not known")
    return address[0], str(address[1])


def patch_socket(module: Any) -> None:
    resolve, create = module.getaddrinfo, module.socket.__init__

    def getaddrinfo(host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> list[Any]:
        """libc ignores the type and the flags."""
        phase.require_sandbox("uses the network")
        require_numeric(host, port, flags)
        if host is None and flags & module.AI_PASSIVE:
            host = "::" if family == module.AF_INET6 else "0.0.0.0"
        addresses = dict.fromkeys((found[0], found[4]) for found in resolve(host, port, family, type, proto, flags))
        if not addresses:
            raise module.gaierror(module.EAI_NONAME, "The host has no address of this family")
        kinds = [(module.SOCK_STREAM, module.IPPROTO_TCP), (module.SOCK_DGRAM, module.IPPROTO_UDP)]
        return [(version, kind, number, "", address) for version, address in addresses for kind, number in kinds if type in (0, kind) and proto in (0, number)]

    def initialize(*args: Any, **options: Any) -> None:
        # libc would keep a handle of the build. urllib3 takes the error to mean IPv4, which is what pods have.
        if phase.is_build:
            raise OSError("the build has no network")
        create(*args, **options)

    def gethostbyname(host: str) -> Any:
        return getaddrinfo(host, None, module.AF_INET)[0][4][0]

    def socketpair(family: int = module.AF_INET, type: int = module.SOCK_STREAM, proto: int = 0) -> tuple[Any, ...]:
        phase.require_sandbox("opens a pair of sockets")
        if type != module.SOCK_STREAM or proto:
            raise ValueError("in WebAssembly, socketpair supports only SOCK_STREAM with the protocol 0")
        return tuple(module.socket(family, type, proto, fd) for fd in NATIVE.pipe(True))

    module.socketpair = socketpair
    module.getaddrinfo, module.gethostbyname = getaddrinfo, gethostbyname
    # Twisted's reactors, and so Daphne, cannot be imported without this name.
    module.AF_UNIX = AF_UNIX
    module.dup, module.getnameinfo = os.dup, getnameinfo
    module.gethostname = lambda: os.environ.get("HOSTNAME", "localhost")
    module.socket.__init__, module.socket.getsockname = initialize, getsockname
    module.socket.bind, module.socket.shutdown = bind, shutdown
    module.SHUT_RD, module.SHUT_WR, module.SHUT_RDWR = range(len(DIRECTIONS))
    # CPython defines ESHUTDOWN with the same number.
    vars(errno)["errorcode"][errno.EPIPE] = "EPIPE"


def patch_selector_events(module: Any) -> None:
    """Without `sendmsg`, a transport drops the head of its queue when the socket is full."""
    transport = module._SelectorSocketTransport
    send_head = transport._write_send

    def send_or_keep_head(self: Any) -> None:
        # Any other outcome calls `_maybe_resume_protocol`, or loses the connection.
        head, self._has_sent = self._buffer[0], False
        send_head(self)
        if not (self._has_sent or self._conn_lost):
            self._buffer.appendleft(head)

    def note_progress(self: Any) -> None:
        super(transport, self)._maybe_resume_protocol()
        self._has_sent = True

    transport._write_send, transport._maybe_resume_protocol = send_or_keep_head, note_progress
    # This one joins the parts. The transport's own would send one in each round of the loop.
    transport.writelines = module.transports.WriteTransport.writelines


def patch_platform(module: Any) -> None:
    module.node = lambda: os.environ.get("HOSTNAME", "localhost")


PATCHES = {"socket": patch_socket, "asyncio.selector_events": patch_selector_events, "platform": patch_platform}
