"""The module `pwd`. It has the container's user, root, and the default of USER."""

from typing import NamedTuple

from .node import user

NOBODY = 65_534


class struct_passwd(NamedTuple):
    pw_name: str
    pw_passwd: str
    pw_uid: int
    pw_gid: int
    pw_gecos: str
    pw_dir: str
    pw_shell: str


def getpwall() -> list[struct_passwd]:
    users = {0: ("root", 0), NOBODY: ("nobody", NOBODY), user().uid: (user().name, user().gid)}
    return [struct_passwd(name, "x", uid, gid, name, "/tmp", "/sbin/nologin") for uid, (name, gid) in users.items()]


def getpwuid(uid: int, /) -> struct_passwd:
    return {entry.pw_uid: entry for entry in getpwall()}[uid]


def getpwnam(name: str, /) -> struct_passwd:
    return {entry.pw_name: entry for entry in getpwall()}[name]
