"""A fuzz target for the adapter's parsers. With the package atheris, in the adapter's directory: python -m tests.fuzz -max_total_time=60"""

import contextlib
import io
import sqlite3
import struct
import sys
from pathlib import Path

from euston import _columns, _sql
from euston_build import choices, graph, poetry
from euston_build.native import driver
from euston_build.requirements import MARKERS
from euston_build.system import BuildError
from euston_guest import wal
from euston_guest.process import certificates, ciphers, command_line, headers


def check(data: bytes) -> None:
    text = data.decode(errors="replace")
    with contextlib.suppress(ValueError):
        certificates.describe(data)
    with contextlib.suppress(ValueError):
        assert set(ciphers.select(text)) <= ciphers.SUITES.keys()
    with contextlib.suppress(BuildError):
        choices.parse(text)
    with contextlib.suppress(BuildError):
        assert len(poetry.requirements({"x": [{"version": text, "python": text}, {"version": "1", "platform": text}]})) <= 2
    assert all(chain[-1] == name for name, chain in graph.parse(text, MARKERS).chains().items())
    assert driver.PROVIDED.isdisjoint(driver.parse(text.replace("\0", "").split(" "), Path.cwd()).libraries)
    # A fuzzer would not find the header's checksum.
    header = data[:24].ljust(24)
    log = header + struct.pack(">II", *wal.checksum("<", header, [0, 0])) + data[24:]
    with contextlib.suppress(wal.LogError):
        commits = wal.read_commits(io.BytesIO(log))
        assert all(offset + commits.page_bytes <= len(log) for offset in commits.offsets.values())
    for program in ("python", "gunicorn"):
        with contextlib.suppress(command_line.UsageError):
            command_line.parse([program, *text.split(" ")])
    name, _, value = text.partition("=")
    with contextlib.suppress(ValueError):
        assert headers.parse_headers(headers.format_headers([(name, value)])) == [[name, value.strip(" \t")]]
    with contextlib.suppress(sqlite3.ProgrammingError):
        _sql.analyze(text)
        assert all(statement in text for statement in _sql.split(text))
        _columns.as_query(text)


if __name__ == "__main__":
    import atheris

    for module in (_columns, _sql, certificates, choices, ciphers, command_line, driver, graph, headers, poetry, wal):
        for function in vars(module).values():
            if hasattr(function := getattr(function, "__wrapped__", function), "__code__"):
                atheris.instrument_func(function)
    atheris.Setup(sys.argv, check)
    atheris.Fuzz()
