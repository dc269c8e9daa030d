"""The functions of `os` for the container's user, which cannot change."""

from .node import user

__all__ = ["getegid", "geteuid", "getgid", "getgroups", "getuid"]


def getuid() -> int:
    return int(user().uid)


def getgid() -> int:
    return int(user().gid)


def getgroups() -> list[int]:
    return [getgid()]


geteuid, getegid = getuid, getgid
