"""The node takes headers as lines, so a name or a value must not be able to add one."""

import functools
import re
from collections.abc import Iterable
from itertools import starmap

# RFC 9110, sections 5.1 and 5.5.
NAME = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")
VALUE = re.compile(r"[\t\x20-\x7e\x80-\xff]*")
WHITESPACE = " \t"


@functools.lru_cache(maxsize=128)
def format_header(name: str | bytes, value: str | bytes) -> str:
    name, value = (part if isinstance(part, str) else str(part, "latin-1") for part in (name, value))
    if not (NAME.fullmatch(name) and VALUE.fullmatch(value)):
        raise ValueError(f"the response header {name!r} has an invalid name or value")
    return name + ":" + value.strip(WHITESPACE) + "\n"


def format_headers(headers: Iterable[tuple[str | bytes, str | bytes]]) -> str:
    return "".join(starmap(format_header, headers))


def parse_headers(lines: str) -> list[list[str]]:
    return [line.split(":", 1) for line in lines.split("\n")[:-1]]
