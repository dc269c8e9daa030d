"""Links the libraries of a component to the extension's overrides of libc, as LD_PRELOAD would. It changes no library's code.

The extension is instantiated after its callers, so a new module forwards each call through the function table.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from . import stacks
from .system import BuildError
from .wasm import ALIAS, CODE, COMPONENT_HEADER, CUSTOM, EXPORT, FUNCTION, IMPORT, INSTANCE, MODULE, TYPE, Reader, blob, join, number, split, vector

INSTANCE_SORT = 0x12
POLL, IMPORTED, STACKS = b"wasi:io/poll@0.2.0", b"import:", b"stacks:"
VALUE_TYPES = bytes.maketrans(b"iI", b"\x7f\x7e")
EXTENSION = b"/2/euston_guest/_extension.cpython-314-wasm32-wasi.so"


@dataclass
class Instance:
    # None for an instance that only groups its items.
    module: int | None
    # The sort and the index of each argument or export.
    items: dict[bytes, tuple[int, int]]

    @staticmethod
    def read(reader: Reader) -> Instance:
        module = reader.number() if reader.number() == 0 else None
        return Instance(module, dict(reader.each(lambda r: (r.blob(), (r.number(), r.number())))))

    def encode(self, renumber: Callable[[int], int]) -> bytes:
        items = [blob(name) + bytes([sort]) + number(renumber(at) if sort == INSTANCE_SORT else at) for name, (sort, at) in self.items.items()]
        return (b"\1" if self.module is None else b"\0" + number(self.module)) + vector(items)


def forwarding_module(overrides: list[list[bytes]]) -> bytes:
    types, exports, bodies = [], [], []
    for at, (name, parameters, result, slot) in enumerate(overrides):
        parameters, result = (letters.translate(VALUE_TYPES, b"-") for letters in (parameters, result))
        types.append(b"\x60" + blob(parameters) + blob(result))
        exports.append(blob(name) + b"\0" + number(at))
        # No locals, local.get for each parameter, i32.const, call_indirect, end.
        arguments = b"".join(b"\x20%c" % local for local in range(len(parameters)))
        bodies.append(blob(b"\0" + arguments + b"\x41" + number(int(slot)) + b"\x11" + number(at) + b"\0\x0b"))
    table = blob(b"env") + blob(b"__indirect_function_table") + b"\1\x70\0\0"
    sections = {TYPE: types, IMPORT: [table], FUNCTION: list(map(number, range(len(types)))), EXPORT: exports, CODE: bodies}
    return join((kind, vector(items)) for kind, items in sections.items())


def move_imports(module: bytes, names: list[bytes], source: bytes, target: bytes) -> bytes:
    def move(imports: bytes) -> bytes:
        for name in names:
            imports = imports.replace(blob(source) + blob(name.removeprefix(IMPORTED)), blob(target) + blob(name))
        return imports

    return join((kind, move(body) if kind == IMPORT else body) for kind, body in split(module))


def apply(component: bytes, listing: str) -> bytes:
    """`listing` is the result of the extension's `overrides()`, and for a process also of its `thread_overrides()`, in this component."""
    overrides = [line.split() for line in listing.encode().splitlines()]
    switching = {name.removeprefix(STACKS).decode(): int(slot) for name, _, _, slot in overrides if name.startswith(STACKS)}
    names = [override[0] for override in overrides if b":" not in override[0]]
    imported = [override[0] for override in overrides if override[0].startswith(IMPORTED)]
    # The names of the instances would have the wrong numbers.
    sections = [(kind, body) for kind, body in split(component) if not (kind == CUSTOM and body.startswith(blob(b"component-name")))]
    modules = [at for at, (kind, _) in enumerate(sections) if kind == MODULE]
    groups = {at: Reader(body).each(Instance.read) for at, (kind, body) in enumerate(sections) if kind == INSTANCE}
    instances = [instance for group in groups.values() for instance in group]
    # The linker's last module fills the function table from all libraries.
    filler = next((one for one in instances if {b"env", b"libc.so", EXTENSION} <= one.items.keys()), None)
    if filler is None or modules[-1] > min(groups):
        raise BuildError("this build of componentize-py links in an unknown way; please report that")
    libc, extension, overlay = filler.items[b"libc.so"][1], instances[filler.items[EXTENSION][1]], len(instances)
    moves = [(filler, names, b"libc.so", b"overlay", overlay), (extension, names, b"env", b"original", libc)]
    for user, moved, source, target, index in moves + [(instances[libc], imported, POLL, b"overlay", overlay)] * bool(imported):
        at = modules[user.module or 0]
        sections[at] = MODULE, move_imports(sections[at][1], moved, source, target)
        user.items[target] = INSTANCE_SORT, index

    def renumber(index: int) -> int:
        """The new instance comes directly before libc."""
        return libc if index == overlay else index + (index >= libc)

    def redirect(reader: Reader) -> bytes:
        sort = reader.read(1)
        head = sort + reader.read(2 if sort == b"\0" else 1)
        index, is_core_export, is_outer = reader.number(), head[-1] == 1, head[-1] == 2
        if is_outer:
            return head + number(index) + number(reader.number())
        name = reader.blob()
        if is_core_export:
            index = renumber(overlay if index == libc and name in names else index)
        return head + number(index) + blob(name)

    for at, (kind, body) in enumerate(sections):
        if kind == ALIAS:
            sections[at] = kind, vector(Reader(body).each(redirect))
        elif kind == INSTANCE:
            if instances[libc] in (group := groups[at]):
                group.insert(group.index(instances[libc]), Instance(len(modules), {b"env": filler.items[b"env"]}))
            sections[at] = kind, vector([instance.encode(renumber) for instance in group])
    sections.insert(modules[-1] + 1, (MODULE, forwarding_module(overrides)))
    if switching:
        # It comes last, because it replaces an entry of the function table.
        instance = Instance(len(modules) + 1, {b"env": filler.items[b"env"]}).encode(renumber)
        table = b"\0\1\1" + number(len(instances) + 1) + blob(stacks.TABLE_NAME)
        sections += [(MODULE, stacks.switching_module(**switching)), (INSTANCE, vector([instance])), (ALIAS, vector([table]))]
    return join(sections, COMPONENT_HEADER)
