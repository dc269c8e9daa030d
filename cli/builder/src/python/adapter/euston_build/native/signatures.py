"""Gives the functions in an extension's tables the number of parameters that CPython calls them with.

C code often omits an unused parameter and casts the function. Other platforms tolerate that, but WebAssembly traps.
"""

from __future__ import annotations

import re

METH_KEYWORDS, METH_FASTCALL = 0x2, 0x80
METHOD = re.compile(r"(%struct\.PyMethodDef \{ ptr \S+, ptr )(\S+)(, i32 (\d+),)")
PROPERTY = re.compile(r"(%struct\.PyGetSetDef \{ ptr \S+, ptr )(\S+), ptr (\S+),")
FUNCTION = re.compile(r"^(?:define|declare) [^@\n]*(@[\w.]+)\((.*)\)", re.MULTILINE)


def correct(module: str) -> str:
    """Adds wrappers to LLVM's text format."""
    counts = {name: len(re.findall(r"(?:^|, )(?:ptr|i32)\b", parameters)) for name, parameters in FUNCTION.findall(module)}
    wrappers = {}

    def adapt(function: str, expected: int, result: str = "ptr") -> str:
        if counts.get(function, expected) == expected:
            return function
        name, parameters = f"{function}.with{expected}", [f"ptr %a{index}" for index in range(expected)]
        arguments = (parameters + ["ptr null"] * counts[function])[: counts[function]]
        body = f"%result = call {result} {function}({', '.join(arguments)})\nret {result} %result"
        wrappers[name] = f"define internal {result} {name}({', '.join(parameters)}) {{\n{body}\n}}\n"
        return name

    def method(found: re.Match[str]) -> str:
        flags = int(found[4])
        return found[0] if flags & METH_FASTCALL else found[1] + adapt(found[2], 3 if flags & METH_KEYWORDS else 2) + found[3]

    module = PROPERTY.sub(lambda found: f"{found[1]}{adapt(found[2], 2)}, ptr {adapt(found[3], 3, 'i32')},", METHOD.sub(method, module))
    return "\n".join([module, *wrappers.values()])
