"""Undoes the build's imports in a sandbox. Packages go too, because they keep the project's settings."""

import builtins
import importlib
import logging
import os
import sys
import typing
from collections.abc import Iterable

# Native code is initialised once, and keeps the classes that it has imported.
KEPT = {"pydantic_core", "typing_extensions", "euston_guest", "spin_sdk"}


class Checkpoint:
    def __init__(self) -> None:
        self.modules = set(sys.modules)
        self.lists = {name: getattr(sys, name)[:] for name in ("path", "meta_path", "path_hooks")}
        self.builtins = dict(vars(builtins))
        self.directory = os.getcwd()

    def rewind(self) -> None:
        forget([name for name in sys.modules.keys() - self.modules if not is_kept(name)])
        for name, saved in self.lists.items():
            getattr(sys, name)[:] = saved
        for name in vars(builtins).keys() - self.builtins.keys():
            delattr(builtins, name)
        vars(builtins).update(self.builtins)
        os.chdir(self.directory)
        importlib.invalidate_caches()
        # Cached forward references name the discarded classes.
        for clear in vars(typing)["_cleanups"]:
            clear()
        reset_logging()


def is_kept(name: str) -> bool:
    package = name.partition(".")[0]
    if package not in sys.stdlib_module_names:
        return package in KEPT
    # The project may hide a module of the standard library.
    file = getattr(sys.modules[name], "__file__", None)
    return not file or file.startswith(os.path.dirname(typing.__file__))


def forget(names: Iterable[str]) -> None:
    """The next import runs these modules again."""
    removed = {name: sys.modules.pop(name) for name in names}
    for name, module in removed.items():
        parent, _, child = name.rpartition(".")
        if module and getattr(sys.modules.get(parent), "__dict__", {}).get(child) is module:
            delattr(sys.modules[parent], child)


def reset_logging() -> None:
    """Otherwise `basicConfig` would have no effect, and added handlers would write each line twice."""
    logging.disable(logging.NOTSET)
    for logger in [logging.root, *logging.root.manager.loggerDict.values()]:
        if isinstance(logger, logging.Logger):
            logger.handlers, logger.filters, logger.level, logger.propagate, logger.disabled = [], [], logging.NOTSET, True, False
    logging.root.setLevel(logging.WARNING)
    # `dictConfig` disables the loggers that exist, so those of the discarded modules must not.
    loggers = logging.root.manager.loggerDict
    for name in [name for name in loggers if name.partition(".")[0] not in sys.modules]:
        del loggers[name]
