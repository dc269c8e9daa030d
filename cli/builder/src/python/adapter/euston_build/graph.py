"""Which package requires which, from the annotations of uv's requirements files."""

from __future__ import annotations

import re
from collections.abc import Container
from dataclasses import dataclass, field

from packaging.markers import InvalidMarker, Marker, UndefinedComparison, UndefinedEnvironmentName

from .requirements import LIST

PACKAGE = re.compile(r"([a-z0-9][a-z0-9-]*)(?:==| @ )\S+(?: ; (.*))?")
SOURCE = re.compile(r" +# (?:via|  ) ?(.*)")


@dataclass
class Graph:
    # For each package that applies to the guest, the packages and the project's files that require it.
    parents: dict[str, set[str]] = field(default_factory=dict)
    # The packages for other platforms.
    others: set[str] = field(default_factory=set)

    def chains(self, leaves: Container[str] = ()) -> dict[str, list[str]]:
        """For each required package, a shortest chain from the project to it. The requirements of `leaves` do not count."""
        roots = {parent for parents in self.parents.values() for parent in parents} - self.parents.keys() - self.others
        pending = [[root] for root in sorted(roots)]
        chains: dict[str, list[str]] = {}
        for chain in pending:
            for name, parents in self.parents.items():
                if chain[-1] in parents and name not in chains:
                    chains[name] = [*chain, name]
                    pending += [] if name in leaves else [chains[name]]
        return chains


def parse(text: str, markers: dict[str, str]) -> Graph:
    """A package in a directory has no name in this format, so it appears only as the start of chains."""
    graph = Graph()
    parents: set[str] = set()
    lines = text.splitlines()
    for line, following in zip(lines, [*lines[1:], ""]):
        if source := SOURCE.fullmatch(line):
            parents.update(parent_of(source[1]))
        elif (package := PACKAGE.fullmatch(line.rstrip())) and applies(package[2], markers):
            parents = graph.parents.setdefault(package[1], set())
            # uv's export has no annotation for the members of a dependency group.
            if not SOURCE.fullmatch(following):
                parents.add("pyproject.toml")
        else:
            graph.others.update([package[1]] if package else [])
            parents = set()
    graph.others -= graph.parents.keys()
    return graph


def applies(marker: str | None, markers: dict[str, str]) -> bool:
    try:
        return not marker or Marker(marker).evaluate(markers)
    except (InvalidMarker, UndefinedComparison, UndefinedEnvironmentName):
        return True


def parent_of(source: str) -> list[str]:
    if source.startswith("-r "):
        return ["pyproject.toml" if source.endswith(LIST) else source[3:]]
    # Constraints and overrides require nothing.
    if not source or source.startswith("-") or source == "(workspace)":
        return []
    return ["pyproject.toml" if "pyproject.toml" in source else source]


def describe(chain: list[str]) -> str:
    return f"{chain[0]} requires {', which requires '.join(chain[1:])}"
