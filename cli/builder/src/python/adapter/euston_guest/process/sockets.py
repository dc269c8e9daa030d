"""Corrects wasi-libc's sockets where they differ from those of Linux. The descriptors stay libc's own."""

import _socket
import errno
import math
import os
import select
from time import monotonic
from typing import Any

from .. import phase
from .reactor import REACTOR


def wait_readable(socket: Any) -> None:
    """Lets timers and the handler of SIGTERM run while a read blocks."""
    if not REACTOR.can_interrupt() or (timeout := socket.gettimeout()) == 0:
        return
    try:
        socket.getpeername()
    except OSError:
        return
    poller = select.poll()
    poller.register(socket, select.POLLIN)
    deadline = monotonic() + (math.inf if timeout is None else timeout)
    while not REACTOR.wait(deadline - monotonic(), poller):
        if monotonic() >= deadline:
            raise TimeoutError("timed out")


def recv(socket: Any, *args: Any) -> bytes:
    wait_readable(socket)
    return _socket.socket.recv(socket, *args)


def recv_into(socket: Any, *args: Any, **options: Any) -> int:
    wait_readable(socket)
    return _socket.socket.recv_into(socket, *args, **options)


def getsockname(socket: Any) -> Any:
    """libc fails for an unbound socket, and traps after a failed connection."""
    try:
        if socket.type != _socket.SOCK_STREAM or not socket.getsockopt(_socket.SOL_SOCKET, _socket.SO_ERROR):
            return _socket.socket.getsockname(socket)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    return ("::", 0, 0, 0) if socket.family == _socket.AF_INET6 else ("0.0.0.0", 0)


def patch_socket(module: Any) -> None:
    resolve, create = module.getaddrinfo, module.socket.__init__

    def getaddrinfo(host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> list[Any]:
        """libc ignores the type."""
        phase.require_sandbox("uses the network")
        addresses = dict.fromkeys((found[0], found[4]) for found in resolve(host, port, family, type, proto, flags))
        kinds = [(module.SOCK_STREAM, module.IPPROTO_TCP), (module.SOCK_DGRAM, module.IPPROTO_UDP)]
        return [(version, kind, number, "", address) for version, address in addresses for kind, number in kinds if type in (0, kind) and proto in (0, number)]

    def initialize(*args: Any, **options: Any) -> None:
        # libc would keep a handle of the build. urllib3 takes the error to mean IPv4, which is what pods have.
        if phase.is_build:
            raise OSError("the build has no network")
        create(*args, **options)

    def gethostbyname(host: str) -> Any:
        return getaddrinfo(host, None, module.AF_INET)[0][4][0]

    module.getaddrinfo, module.gethostbyname = getaddrinfo, gethostbyname
    module.gethostname = lambda: os.environ.get("HOSTNAME", "localhost")
    module.socket.__init__, module.socket.getsockname = initialize, getsockname
    module.socket.recv, module.socket.recv_into = recv, recv_into


def patch_platform(module: Any) -> None:
    module.node = lambda: os.environ.get("HOSTNAME", "localhost")


PATCHES = {"socket": patch_socket, "platform": patch_platform}
