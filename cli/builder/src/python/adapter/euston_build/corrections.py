"""Corrects faults of componentize-py 0.25.1: two leaks, a stack limit that is never reached, and a libc without time zones.

Its libraries are inside the tool, so the corrections edit its output. They keep the length of the code. For a new release,
compare the named functions with `wasm-objdump -d`; tests/frameworks/python/process/check.py fails if a fault remains.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from functools import partial

from .system import BuildError

# A call, whose index the linker has padded to five bytes.
CALL = rb"\x10[\x80-\xff]{2}\x80\x80\x00"
NOP = b"\x01"

# `wit_dylib_pop_list` copies a `bytes` argument into a buffer that nothing frees: the allocation, the call of `as_bytes`, and the copy.
COPY = re.compile(
    rb"(\x20\x00\x41\x01" + CALL + rb"\x21\x04)"
    rb"(\x20\x03\x41\x08\x6a\x20\x01" + CALL + rb"\x20\x00\x20\x03\x28\x02\x0c\x22\x05\x47\x0d\x09)"
    rb"(\x02\x40\x20\x00\x45\x0d\x00\x20\x04\x20\x03\x28\x02\x08\x20\x00\xfc\x0a\x00\x00\x0b)"
)
# `cabi_realloc` allocates a block for an empty string or list, which its receiver does not free. The first call does nothing.
EMPTY = re.compile(rb"(\x20\x02\x6b\x4b\x0d\x02)" + CALL + rb"\x20\x03\x20\x02(" + CALL + rb")(?=\x21\x02\x20\x04\x41\x10\x6a\x24)")
# libc's `__secs_to_zone` reports UTC: it stores three zeros and a name.
ONLY_UTC = re.compile(
    b"".join(rb"\x02\x40\x20%c\x45\x0d\x00\x20%c\x41\x00\x36\x02\x00\x0b" % (local, local) for local in (2, 3, 4))
    + rb"\x02\x40\x20\x05\x45\x0d\x00\x20\x05\x23\x81\x80\x80\x80\x00\x41[\x80-\xff]{4}\x00\x6a\x36\x02\x00\x0b"
)
# The index of that function's type in libc.
ZONE_LOOKUP_TYPE = 54
# The top, the soft limit and the hard limit of the stack, in CPython's thread state.
STACK_TOP = 1 << 20
STACK_LIMITS = struct.pack("<3I", STACK_TOP, 16 << 10, 8 << 10)
# CPython sees only its stack in linear memory, and the JSON parser uses 34 times as much of the node's, which has 8 MiB.
STACK_BYTES = 208 << 10
HEADER_BYTES, CORE_MODULE, DATA = 8, 1, 11
UNKNOWN = 'this build of componentize-py has unknown libraries; please report that, and use mode = "handler" under [sandbox]'


def borrow(found: re.Match[bytes]) -> bytes:
    """Passes the object's own data, which the caller keeps alive: local.get 3, i32.load offset=8, local.set 4."""
    return NOP * len(found[1]) + found[2] + b"\x20\x03\x28\x02\x08\x21\x04".ljust(len(found[3]), NOP)


def skip_empty(found: re.Match[bytes]) -> bytes:
    """`size ? alloc(size, align) : NULL`, with an index of three bytes."""
    return found[1] + b"\x20\x03\x04\x7f\x20\x03\x20\x02" + found[2][:3] + b"\x00\x05\x41\x00\x0b"


def forward(index: int, found: re.Match[bytes]) -> bytes:
    """Passes the six arguments to an entry of the function table: local.get for each, i32.const, call_indirect."""
    number = bytes(index >> shift & 0x7F | 0x80 for shift in (0, 7, 14, 21)) + b"\x00"
    arguments = b"".join(b"\x20%c" % local for local in range(6))
    return (arguments + b"\x41" + number + b"\x11%c\x00" % ZONE_LOOKUP_TYPE).ljust(len(found[0]), NOP)


def read_number(wasm: bytes, at: int) -> tuple[int, int]:
    """Returns an LEB128 number, and the position after it."""
    end = next(index for index in range(at, at + 5) if wasm[index] < 0x80) + 1
    return sum((byte & 0x7F) << 7 * index for index, byte in enumerate(wasm[at:end])), end


def find_section(wasm: bytes, start: int, kind: int) -> int:
    at = start + HEADER_BYTES
    while True:
        size, content = read_number(wasm, at + 1)
        if wasm[at] == kind:
            return content
        at = content + size


def segments(component: bytes) -> Iterator[tuple[int, int]]:
    """The start and the end of each data segment of the first module, which has the snapshot's memory."""
    count, at = read_number(component, find_section(component, find_section(component, 0, CORE_MODULE), DATA))
    for _ in range(count):
        # The flags, i32.const ADDRESS, end.
        size, start = read_number(component, read_number(component, at + 2)[1] + 1)
        at = start + size
        yield start, at


def shorten_stack(component: bytes) -> bytes:
    for start, end in segments(component):
        # A segment omits the zeros around it.
        found = (bytes(2) + component[start:end] + bytes(2)).find(STACK_LIMITS)
        if found >= 0:
            soft = start + found - 2 + 4
            return component[:soft] + struct.pack("<I", STACK_TOP - STACK_BYTES) + component[soft + 4 :]
    raise BuildError(UNKNOWN)


def correct(component: bytes, zone_lookup: int) -> bytes:
    """`zone_lookup` is the table index of the adapter's replacement for `__secs_to_zone`."""
    for pattern, replace in ((COPY, borrow), (EMPTY, skip_empty), (ONLY_UTC, partial(forward, zone_lookup))):
        component, count = pattern.subn(replace, component)
        if count != 1:
            raise BuildError(UNKNOWN)
    return shorten_stack(component)
