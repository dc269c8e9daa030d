"""Corrects wasi-libc's sockets where they differ from those of Linux. The descriptors stay libc's own."""

import _socket
import errno
import os
from collections.abc import Callable
from select import POLLIN, poll
from typing import Any

from .. import phase
from .polling import must_yield, wait_for_events


def wait_readable(socket: Any) -> None:
    """Lets threads and signal handlers run while a read blocks."""
    if not must_yield() or (timeout := socket.gettimeout()) == 0:
        return
    poller = poll()
    try:
        poller.register(socket, POLLIN)
        if poller.poll(0):
            return
    except (OSError, ValueError):
        # The read reports that the socket is closed or not connected.
        return
    if not wait_for_events(poller, timeout):
        raise TimeoutError("timed out")


def after_waiting(name: str) -> Callable[..., Any]:
    method = getattr(_socket.socket, name)

    def read(socket: Any, /, *args: Any, **options: Any) -> Any:
        wait_readable(socket)
        return method(socket, *args, **options)

    return read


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
    for name in ("recv", "recv_into", "recvfrom", "recvfrom_into", "_accept"):
        setattr(module.socket, name, after_waiting(name))


def patch_platform(module: Any) -> None:
    module.node = lambda: os.environ.get("HOSTNAME", "localhost")


PATCHES = {"socket": patch_socket, "platform": patch_platform}
