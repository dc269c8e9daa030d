"""The module through which the extension switches stacks. It has the table that euston:process/stacks describes.

The extension cannot do this itself, because Rust gives no access to the stack pointer:

    (func $start (global.set $stack_pointer (global.get $top)) (call_indirect $functions (i32.const START)))
    (func $switch (param $stack i32) (param $top i32) (local $saved i32)
      (local.set $saved (global.get $stack_pointer))
      (global.set $top (local.get $top))
      (call_indirect $link (param i32) (local.get $stack) (i32.const 1))
      (global.set $stack_pointer (local.get $saved)))
"""

from __future__ import annotations

from .wasm import CODE, ELEMENT, EXPORT, FUNCTION, GLOBAL, IMPORT, TABLE, TYPE, blob, join, number, vector

TABLE_NAME = b"euston:process/stacks"


def switching_module(start: int, switch: int) -> bytes:
    """The arguments are indices in the function table: of the extension's function for new stacks, and of the one that this replaces."""
    sections = {
        TYPE: [b"\x60\0\0", b"\x60\2\x7f\x7f\0", b"\x60\1\x7f\0"],
        IMPORT: [blob(b"env") + blob(b"__indirect_function_table") + b"\1\x70\0\0", blob(b"env") + blob(b"__stack_pointer") + b"\3\x7f\1"],
        FUNCTION: [b"\0", b"\1"],
        TABLE: [b"\x70\0\2"],
        GLOBAL: [b"\x7f\1\x41\0\x0b"],
        EXPORT: [blob(TABLE_NAME) + b"\1\1"],
        ELEMENT: [b"\2\1\x41\0\x0b\0\1\0", b"\0\x41" + number(switch) + b"\x0b\1\1"],
        CODE: [
            blob(b"\0\x23\1\x24\0\x41" + number(start) + b"\x11\0\0\x0b"),
            blob(b"\1\1\x7f\x23\0\x21\2\x20\1\x24\1\x20\0\x41\1\x11\2\1\x20\2\x24\0\x0b"),
        ],
    }
    return join((kind, vector(items)) for kind, items in sections.items())
