"""Translates between HTTP/1.1, as `http.client` writes and reads it, and whole messages."""

import io
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any

Headers = list[tuple[bytes, bytes]]

REASONS = {status.value: status.phrase.encode() for status in HTTPStatus}


def parse_request(data: bytes) -> tuple[str, str, Headers, bytes]:
    """Returns the method, target, headers and body."""
    head, _, body = data.partition(b"\r\n\r\n")
    first, *lines = head.replace(b"\r\n ", b" ").replace(b"\r\n\t", b" ").split(b"\r\n")
    method, target, _ = first.decode("latin-1").split(" ")
    headers = [(name.lower(), value.strip()) for name, _, value in (line.partition(b":") for line in lines)]
    if b"chunked" in dict(headers).get(b"transfer-encoding", b"").lower():
        chunks, parts = io.BytesIO(body), []
        while size := int(chunks.readline().partition(b";")[0].strip() or b"0", 16):
            parts.append(chunks.read(size))
            chunks.readline()
        body = b"".join(parts)
        headers.append((b"content-length", b"%d" % len(body)))
    return method, target, headers, body


def format_response(method: str, status: int, headers: Headers, body: Iterator[bytes]) -> Iterator[bytes]:
    """A body of unknown length is chunked, so that its reader gets each part when that arrives."""
    is_chunked = method != "HEAD" and status not in (204, 304) and b"content-length" not in dict(headers)
    headers = [*headers, (b"connection", b"close"), *[(b"transfer-encoding", b"chunked")] * is_chunked]
    lines = [b"HTTP/1.1 %d %b" % (status, REASONS.get(status, b"")), *(b"%b: %b" % header for header in headers)]
    yield b"\r\n".join(lines) + b"\r\n\r\n"
    for part in body:
        yield b"%x\r\n%b\r\n" % (len(part), part) if is_chunked else part
    if is_chunked:
        yield b"0\r\n\r\n"


class PartReader(io.RawIOBase):
    def __init__(self, parts: Iterator[bytes]) -> None:
        self.parts = parts
        self.rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self.rest = self.rest or memoryview(next(self.parts, b""))
        size = min(len(buffer), len(self.rest))
        buffer[:size], self.rest = self.rest[:size], self.rest[size:]
        return size

    def close(self) -> None:
        self.parts = iter(())
        super().close()
