"""The differences from Linux that docs/reference/files.md lists."""

import re
from typing import NamedTuple


class Allowed(NamedTuple):
    languages: str
    # Matches all of "PREVIOUS LINE; LINE: NATIVE RESULT -> POD'S RESULT".
    pattern: str
    row: str


ALLOWED = [
    Allowed(
        "python node go",
        r"reset (client|server); receive .*: 0 \w+ ECONNRESET -> 0 \w+ end",
        "| resetting a connection, or closing it with unread data | The peer reads the end of the stream instead of `ECONNRESET` |",
    ),
    Allowed(
        "python node go",
        r".*; symlink /.*: \w+ -> EPERM",
        "| Creating a symbolic link with an absolute target | It fails with `EPERM` |",
    ),
    Allowed(
        "python node go",
        r".*; (link .*|rename .*|.*/( .*)?): E[A-Z]+ -> E(NOENT|NOTDIR|ISDIR|LOOP|EXIST|INVAL)",
        "| A failing `link` or `rename`, or a failing call on a path that ends in `/` | It may have another error code, such as `ENOTDIR` for `EEXIST` |",
    ),
]


def is_allowed(language: str, difference: str) -> bool:
    return any(language in one.languages.split() and re.fullmatch(one.pattern, difference) for one in ALLOWED)
