"""The functions of `os` and the modules that CPython leaves out on WASI. The extension's overrides of libc correct the others."""

import os
import posix
import sys

from ...extension import extension
from . import fcntl, files, grp, identity, pwd
from .node import node


def install() -> None:
    """Must precede the import of shutil and pathlib, which look for these once."""
    sys.modules.update(fcntl=fcntl, grp=grp, pwd=pwd)
    # A built-in function does not become a method in a class.
    added = {name: staticmethod(getattr(part, name)) for part in (files, identity) for name in part.__all__}
    for module in (os, posix):
        vars(module).update(added, dup=extension().duplicate, umask=extension().umask, statvfs_result=files.statvfs_result, ST_RDONLY=files.ST_RDONLY)
    os.supports_fd |= {os.chmod, os.chown, os.statvfs, os.truncate}
    os.supports_dir_fd |= {os.chmod, os.chown}
    os.supports_follow_symlinks.add(os.chown)


def resume() -> None:
    extension().use_node(node().functions(), identity.getuid(), identity.getgid())
