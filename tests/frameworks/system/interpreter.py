"""interpreter.py DIRECTORY performs the operations of tests/frameworks/system/README.md."""

import asyncio
import contextlib
import errno
import fcntl
import hashlib
import inspect
import os
import shutil
import socket
import stat
import struct
import sys
import time
from collections.abc import Callable
from typing import Any

PATTERN = bytes(range(251))
FLOCK = struct.Struct("hhqqi4x")


def data(text: str) -> bytes:
    length, start = map(int, text.split(":"))
    return (PATTERN * (length // 251 + 2))[start : start + length]


def digest(content: bytes | bytearray) -> str:
    return f"{len(content)} {hashlib.sha256(content).hexdigest()[:8]}"


def code(error: OSError) -> str:
    number = error.errno or {TimeoutError: errno.ETIMEDOUT, ConnectionResetError: errno.ECONNRESET}.get(type(error), 0)
    return errno.errorcode.get(number, repr(error))


def describe(status: os.stat_result) -> str:
    modified = status.st_mtime_ns // 10**6 if status.st_mtime <= 10**9 else "recent"
    sizes = f" {status.st_size} {status.st_nlink}" if stat.S_ISREG(status.st_mode) else ""
    return f"{status.st_mode:o} {modified}{sizes}"


class Unopened(Exception):
    pass


class Slots(dict[str, Any]):
    def __missing__(self, slot: str) -> None:
        raise Unopened


class Blocking:
    def __init__(self, connected: socket.socket) -> None:
        self.socket, self.hangup, self.abort = connected, connected.close, connected.close

    def send(self, parts: list[bytes]) -> None:
        self.socket.settimeout(None)
        for part in parts:
            self.socket.sendall(part)

    async def write(self, part: bytes, seconds: float) -> None:
        self.socket.settimeout(seconds)
        self.socket.sendall(part)

    async def read(self, count: int, seconds: float | None) -> bytes:
        self.socket.settimeout(seconds)
        return self.socket.recv(count)

    async def flush(self) -> None:
        """Nothing is queued."""

    def shutdown(self) -> None:
        self.socket.shutdown(socket.SHUT_WR)


class Streams:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer, self.socket = reader, writer, writer.get_extra_info("socket")
        self.shutdown, self.hangup = writer.write_eof, writer.close
        writer.transport.set_write_buffer_limits(0)

    def send(self, parts: list[bytes]) -> None:
        if len(parts) == 1:
            self.writer.write(parts[0])
        else:
            self.writer.writelines(parts)

    async def write(self, part: bytes, seconds: float) -> None:
        self.writer.write(part)
        await asyncio.wait_for(self.writer.drain(), seconds)

    async def read(self, count: int, seconds: float | None) -> bytes:
        return await asyncio.wait_for(self.reader.read(count), seconds)

    async def flush(self) -> None:
        await (self.writer.wait_closed() if self.writer.is_closing() else self.writer.drain())

    def abort(self) -> None:
        if not self.writer.is_closing():
            self.writer.transport.abort()


files, connections, cleanup = Slots(), Slots(), contextlib.ExitStack()
accepted: asyncio.Queue[Streams] = asyncio.Queue()


def begin(name: str) -> None:
    os.umask(0o22)
    os.makedirs(directory := f"{sys.argv[1]}/{name}", exist_ok=True)
    os.chdir(directory)
    cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
    cleanup.callback(os.chdir, "/")


def end() -> None:
    while files:
        os.close(files.popitem()[1])
    while connections:
        connections.popitem()[1].abort()
    cleanup.close()


def open_file(slot: str, path: str, flags: str, mode: str) -> None:
    descriptor = os.open(path, sum({getattr(os, f"O_{name}") for name in flags.split(",")}), int(mode, 8))
    if stat.S_ISDIR(os.fstat(descriptor).st_mode):
        slot = "directory"
    if slot in files:
        close(slot)
    files[slot] = descriptor


def close(slot: str) -> None:
    os.close(files[slot])
    del files[slot]


def read_file(path: str) -> str:
    with open(path, "rb") as file:
        return digest(file.read())


def write_file(path: str, mode: str, text: str) -> int:
    with open(path, mode) as file:
        file.write(data(text))
        return file.tell()


def many(path: str, count: str) -> str:
    with contextlib.ExitStack() as stack:
        return digest(b"".join(stack.enter_context(open(path, "rb", 0)).read(1) for _ in range(int(count))))


def flock(slot: str, kind: str, how: str) -> None:
    operation = {"shared": fcntl.LOCK_SH, "exclusive": fcntl.LOCK_EX, "unlocked": fcntl.LOCK_UN}[kind]
    fcntl.flock(files[slot], operation | (fcntl.LOCK_NB if how == "try" else 0))


def lock(slot: str, owner: str, kind: str, start: str, length: str, how: str = "find") -> str:
    kinds = {"shared": fcntl.F_RDLCK, "exclusive": fcntl.F_WRLCK, "unlocked": fcntl.F_UNLCK}
    command = getattr(fcntl, ("F_OFD_" if owner == "file" else "F_") + {"try": "SETLK", "wait": "SETLKW", "find": "GETLK"}[how])
    found = FLOCK.unpack(fcntl.fcntl(files[slot], command, FLOCK.pack(kinds[kind], 0, int(start), int(length), 0)))
    return f"{found[2]} {found[3]}" if how == "find" and found[0] != fcntl.F_UNLCK else "ok"


async def listen() -> object:
    server = await asyncio.start_server(lambda *pair: accepted.put_nowait(Streams(*pair)), "127.0.0.1", 0)
    cleanup.callback(server.close)
    return server.sockets[0].getsockname()[1]


async def accept(slot: str) -> None:
    connections[slot] = await accepted.get()


async def connect(slot: str, host: str, port: str, style: str) -> None:
    address = host, int(port)
    connections[slot] = Blocking(socket.create_connection(address)) if style == "blocking" else Streams(*await asyncio.open_connection(*address))


async def receive(slot: str, total: int, chunk: int, seconds: float | None = None) -> str:
    content = bytearray()
    try:
        while len(content) < total:
            if not (more := await connections[slot].read(min(chunk, total - len(content)), seconds)):
                return f"{digest(content)} end"
            content += more
    except OSError as error:
        return f"{digest(content)} {code(error)}"
    return f"{digest(content)} ok"


async def flood(slot: str, milliseconds: str) -> None:
    for _ in range(1024):
        await connections[slot].write(bytes(1 << 16), int(milliseconds) / 1000)


async def reset(slot: str) -> None:
    # A pod lacks the option, so its peer sees a difference that allowed.py lists.
    if hasattr(socket, "SO_LINGER"):
        connections[slot].socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connections[slot].abort()
    await asyncio.sleep(0)


OPERATIONS: dict[str, Callable[..., object]] = {
    **{function.__name__: function for function in (begin, end, close, many, flock, lock, listen, accept, connect, flood, reset)},
    "open": open_file,
    "read": lambda slot, count: digest(os.read(files[slot], int(count))),
    "write": lambda slot, text: os.write(files[slot], data(text)),
    "writev": lambda slot, *texts: os.writev(files[slot], list(map(data, texts))),
    "pread": lambda slot, count, offset: digest(os.pread(files[slot], int(count), int(offset))),
    "pwrite": lambda slot, text, offset: os.pwrite(files[slot], data(text), int(offset)),
    "seek": lambda slot, offset, whence: os.lseek(files[slot], int(offset), int(whence)),
    "ftruncate": lambda slot, length: os.ftruncate(files[slot], int(length)),
    "truncate": lambda path, length: os.truncate(path, int(length)),
    "fsync": lambda slot: os.fsync(files[slot]),
    "fstat": lambda slot: describe(os.fstat(files[slot])),
    "stat": lambda path: describe(os.stat(path)),
    "lstat": lambda path: describe(os.lstat(path)),
    "same": lambda one, other: os.path.samefile(one, other),
    "fchmod": lambda slot, mode: os.fchmod(files[slot], int(mode, 8)),
    "chmod": lambda path, mode: os.chmod(path, int(mode, 8)),
    "umask": lambda mask: os.umask(int(mask, 8)),
    "utimes": lambda path, milliseconds: os.utime(path, (1, int(milliseconds) / 1000)),
    "mkdir": lambda path, mode: os.mkdir(path, int(mode, 8)),
    "rmdir": os.rmdir,
    "unlink": os.unlink,
    "rename": os.rename,
    "link": lambda old, new: os.link(old, new, follow_symlinks=False) if os.link in os.supports_follow_symlinks else os.link(old, new),
    "symlink": lambda target, path: os.symlink(os.getcwd() + target if target[0] == "/" else target, path),
    "readlink": lambda path: os.readlink(path).removeprefix(os.getcwd()),
    "list": lambda path: sorted((entry.name, entry.is_symlink(), entry.is_dir(follow_symlinks=False)) for entry in os.scandir(path)),
    "readfile": read_file,
    "writefile": lambda path, text: write_file(path, "wb", text),
    "appendfile": lambda path, text: write_file(path, "ab", text),
    "holder": lock,
    "sleep": lambda milliseconds: time.sleep(int(milliseconds) / 1000),
    "send": lambda slot, *texts: connections[slot].send(list(map(data, texts))),
    "receive": lambda slot, total, chunk: receive(slot, int(total), int(chunk)),
    "idle": lambda slot, milliseconds: receive(slot, 1, 1, int(milliseconds) / 1000),
    "shutdown": lambda slot: connections[slot].shutdown(),
    "hangup": lambda slot: connections[slot].hangup(),
    "flush": lambda slot: connections[slot].flush(),
}


async def main() -> None:
    for line in sys.stdin:
        name, *arguments = line.split()
        try:
            result = OPERATIONS[name](*arguments)
            if inspect.iscoroutine(result):
                result = await result
        except OSError as error:
            result = code(error)
        except Unopened:
            result = "unopened"
        print("ok" if result is None else result, flush=True)


if __name__ == "__main__":
    asyncio.run(main())
