"""The module `grp`. Each group has the name of its first user."""

from typing import NamedTuple

from .pwd import getpwall


class struct_group(NamedTuple):
    gr_name: str
    gr_passwd: str
    gr_gid: int
    gr_mem: list[str]


def getgrall() -> list[struct_group]:
    names = {entry.pw_gid: entry.pw_name for entry in reversed(getpwall())}
    return [struct_group(name, "x", gid, []) for gid, name in sorted(names.items())]


def getgrgid(id: int) -> struct_group:
    return {entry.gr_gid: entry for entry in getgrall()}[id]


def getgrnam(name: str) -> struct_group:
    return {entry.gr_name: entry for entry in getgrall()}[name]
