"""Prints the slowest tests in the output of tests/run.sh, which it reads from standard input."""

import re
import sys
from collections.abc import Iterable

COUNT = 20
COLOUR = re.compile(r"\x1b\[[0-9;]*m")
PROGRAM = re.compile(r"--- (\S+/\S+)(?::| started)$")
LIBTEST = re.compile(r"test (\S+) .*<([\d.]+)s>$")
NEXTEST = re.compile(r" *[A-Z]+ \[ *([\d.]+)s\] (?:\(.*?\) )?(\S+ \S+)$")


def times(lines: Iterable[str]) -> dict[str, float]:
    """Seconds by program and test."""
    found, program = {}, ""
    for line in (COLOUR.sub("", line) for line in lines):
        if match := PROGRAM.match(line):
            program = match[1]
        elif match := LIBTEST.match(line):
            found[f"{program} {match[1]}"] = float(match[2])
        elif match := NEXTEST.match(line):
            found[match[2]] = float(match[1])
    return found


if __name__ == "__main__":
    tests = times(line.decode(errors="replace") for line in sys.stdin.buffer)
    if tests:
        print(f"\nThe slowest of {len(tests)} tests:")
    for name in sorted(tests, key=lambda name: -tests[name])[:COUNT]:
        print(f"{tests[name]:6.0f} s  {name}")
