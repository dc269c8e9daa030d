"""What the driver must know about SQL text. The tokens are those of https://sqlite.org/tokenreq.html."""

from __future__ import annotations

import functools
import re
import sqlite3
from typing import NamedTuple

TOKEN = re.compile(
    r"""(?P<comment>--[^\n]*|/\*.*?(?:\*/|\Z))
      | '[^']*(?:'|\Z) | "[^"]*(?:"|\Z) | `[^`]*(?:`|\Z) | \[[^\]]*(?:\]|\Z)
      | (?P<parameter>[:@$][\w$]+) | \?\d* | \w[\w$]* | \S""",
    re.VERBOSE | re.DOTALL,
)
WRITES = ("INSERT", "UPDATE", "DELETE", "REPLACE")
# Each calls the function of its name.
OPERATORS = ("GLOB", "LIKE", "MATCH", "REGEXP")
BEFORE_TABLE = ("EXISTS", "INTO", "REFERENCES", "TABLE")


class Statement(NamedTuple):
    # In upper case. After WITH, that of the statement which follows.
    verb: str
    # The named parameters, in the order in which SQLite numbers them.
    names: tuple[str, ...]
    # The name after SAVEPOINT, RELEASE or ROLLBACK TO.
    savepoint: str | None
    # The functions and collations that it may use, in upper case.
    calls: frozenset[str]
    starts_with_cte: bool


def quote(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def split(script: str) -> list[str]:
    """Leaves out what has only comments."""
    statements, start, has_content = [], 0, False
    for token in TOKEN.finditer(script):
        # The body of a trigger has semicolons too.
        if token[0] == ";" and sqlite3.complete_statement(script[start : token.end()]):
            statements += [script[start : token.end()]] * has_content
            start, has_content = token.end(), False
        elif not token["comment"]:
            has_content = True
    return statements + [script[start:]] * has_content


@functools.lru_cache(maxsize=256)
def analyze(sql: str) -> Statement:
    if "\0" in sql:
        raise sqlite3.ProgrammingError("the query contains a null character")
    if ";" in sql and len(split(sql)) > 1:
        raise sqlite3.ProgrammingError("execute() takes one statement; use executescript() for several")
    tokens = [token for token in TOKEN.finditer(sql) if not token["comment"] and token[0] != ";"]
    words = [token[0].upper() for token in tokens]
    verb = words[0] if words else ""
    if verb == "WITH":
        depth = 0
        for word in words:
            depth += (word == "(") - (word == ")")
            if depth == 0 and word in (*WRITES, "SELECT", "VALUES"):
                verb = word
                break
    has_savepoint = verb in ("SAVEPOINT", "RELEASE") or (verb == "ROLLBACK" and "TO" in words)
    names = tuple(dict.fromkeys(token[0] for token in tokens if token["parameter"]))
    return Statement(verb, names, words[-1].strip("'\"`[]") if has_savepoint else None, calls_in(words), words[:1] == ["WITH"])


def calls_in(words: list[str]) -> frozenset[str]:
    triples = zip(["", *words], words, [*words[1:], ""])
    return frozenset(word for before, word, after in triples if before == "COLLATE" or word in OPERATORS or (after == "(" and before not in BEFORE_TABLE))
