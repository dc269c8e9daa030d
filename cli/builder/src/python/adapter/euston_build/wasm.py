"""The binary format of modules and components: https://github.com/WebAssembly/component-model/blob/main/design/mvp/Binary.md."""

from __future__ import annotations

import hashlib
import io
from collections.abc import Callable, Iterable
from typing import TypeVar

T = TypeVar("T")
MODULE_HEADER, COMPONENT_HEADER = b"\0asm\1\0\0\0", b"\0asm\x0d\0\1\0"
# The sections of a component, and those of a module.
CUSTOM, MODULE, INSTANCE, ALIAS, COMPONENT_TYPE, COMPONENT_EXPORT = 0, 1, 2, 6, 7, 11
TYPE, IMPORT, FUNCTION, TABLE, GLOBAL, EXPORT, ELEMENT, CODE = 1, 2, 3, 4, 6, 7, 9, 10
RUST_WORLD = b"rust:wasi/bindings"


class Reader(io.BytesIO):
    def number(self) -> int:
        byte = self.read(1)[0]
        return byte if byte < 0x80 else byte - 0x80 + (self.number() << 7)

    def blob(self) -> bytes:
        return self.read(self.number())

    def each(self, item: Callable[[Reader], T]) -> list[T]:
        return [item(self) for _ in range(self.number())]


def number(value: int) -> bytes:
    """Valid as a signed and as an unsigned LEB128 number."""
    return bytes([value]) if value < 0x40 else bytes([value & 0x7F | 0x80]) + number(value >> 7)


def blob(data: bytes) -> bytes:
    return number(len(data)) + data


def vector(items: list[bytes]) -> bytes:
    return number(len(items)) + b"".join(items)


def split(wasm: bytes) -> list[tuple[int, bytes]]:
    reader = Reader(wasm)
    reader.seek(len(MODULE_HEADER))
    return [(kind[0], reader.blob()) for kind in iter(lambda: reader.read(1), b"")]


def join(sections: Iterable[tuple[int, bytes]], header: bytes = MODULE_HEADER) -> bytes:
    return b"".join([header, *(part for kind, body in sections for part in (bytes([kind]), number(len(body)), body))])


def separate_worlds(module: bytes) -> bytes:
    """Names the world of Rust's crate `wasi` by its content.

    Each version of that crate has another world of the same name, and wit-component cannot merge those of two libraries.
    """

    def renamed(kind: int, body: bytes) -> tuple[int, bytes]:
        if kind != CUSTOM or not Reader(body).blob().startswith(b"component-type"):
            return kind, body
        letters = bytes(ord("a") + byte % 26 for byte in hashlib.sha256(body).digest()[:8])
        # The encoding has the name's length.
        return kind, body.replace(RUST_WORLD, letters[:4] + b":" + letters[4:] + b"/bindings")

    return join(renamed(*section) for section in split(module)) if RUST_WORLD in module else module


def declare_imports(module: bytes, interface: bytes) -> bytes:
    """Adds the section without which wit-component refuses a library's imports of `interface`.

    It takes only each function's string encoding from there, and the type from the world. So this declares the names, in
    an interface without a version, which nothing imports.
    """
    package, _, _ = interface.partition(b"@")
    names = [Reader(rest).blob() for rest in dict(split(module))[IMPORT].split(blob(interface))[1:]]
    names = [name for name in names if not name.startswith(b"[resource-drop]")]
    # The resource `descriptor`, a borrow of it, and the type `func(self)`.
    types = [b"\4\0" + blob(b"descriptor") + b"\3\1", b"\1\x68\0", b"\1\x40\1" + blob(b"self") + b"\1\1\0"]
    instance = b"\x42" + vector(types + [b"\4\0" + blob(name) + b"\1\2" for name in names])
    world = b"\x41" + vector([b"\1" + instance, b"\3\0" + blob(package) + b"\5\0"])
    outer = b"\x41" + vector([b"\1" + world, b"\4\0" + blob(package + b"-user") + b"\4\0"])
    utf8 = CUSTOM, blob(b"wit-component-encoding") + b"\4\0"
    sections = [utf8, (COMPONENT_TYPE, vector([outer])), (COMPONENT_EXPORT, vector([b"\0" + blob(b"world") + b"\3\0\0"]))]
    return join([(CUSTOM, blob(b"component-type:" + package) + join(sections, COMPONENT_HEADER))], module)
