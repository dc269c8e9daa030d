"""The node takes headers as lines, so a name or a value must not be able to add one."""

import re
from collections.abc import Iterable

# RFC 9110, sections 5.1 and 5.5.
NAME = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")
VALUE = re.compile(r"[\t\x20-\x7e\x80-\xff]*")
WHITESPACE = " \t"


def format_headers(headers: Iterable[tuple[str, str]]) -> str:
    lines = ""
    for name, value in headers:
        if not (NAME.fullmatch(name) and VALUE.fullmatch(value)):
            raise ValueError(f"the response header {name!r} has an invalid name or value")
        lines += name + ":" + value.strip(WHITESPACE) + "\n"
    return lines


def parse_headers(lines: str) -> list[list[str]]:
    return [line.split(":", 1) for line in lines.split("\n")[:-1]]
