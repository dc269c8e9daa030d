"""The build's step inside the guest: imports the libraries whose import does not depend on the process."""

import builtins
import contextlib
import datetime
import importlib
import logging
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

from .. import phase
from ..inputs import Inputs
from ..inputs.files import state_of
from ..inputs.spy import Spy, spy_on
from ..rewind import forget, is_kept
from ..survey import caller, importing_package
from .libraries import Libraries, Library

CLOCKS = ("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns")
# Every process has these, so a module that reads one could never be used.
ALWAYS_SET = ["DJANGO_SETTINGS_MODULE", "HOSTNAME"]


def package_of(name: str) -> str:
    return name.partition(".")[0]


class Preloader:
    def __init__(self) -> None:
        self.inputs = Inputs(ALWAYS_SET, [], has_placeholders=False)
        self.libraries: defaultdict[str, Library] = defaultdict(Library)
        # The reason for each module that is not in the snapshot.
        self.skipped: dict[str, str] = {}

    def load(self, names: Iterable[str]) -> Libraries:
        with self.inputs.watch(), spy_on([(time, name) for name in CLOCKS], self.note_clock), self.watch_imports():
            for name in names:
                if name not in sys.modules and package_of(name) not in self.skipped:
                    self.load_module(name)
        result = Libraries()
        for name, module in list(sys.modules.items()):
            for key, value in attributes(module):
                if type(value) is Spy:
                    setattr(module, key, value.__wrapped__)
            if (library := self.libraries.get(package_of(name))) and package_of(name) in library.modules:
                library.modules[name] = sys.modules.pop(name)
                result.waiting[package_of(name)] = library
        return result

    def load_module(self, name: str) -> None:
        inputs, loggers = self.inputs, logging.root.manager.loggerDict
        modules, known_loggers, variables, handlers = set(sys.modules), set(loggers), dict(inputs.variables.storage), logging.root.handlers[:]
        level = logging.root.level
        for record in (inputs.variables.used, inputs.files.used, phase.obstacles):
            record.clear()
        try:
            importlib.import_module(name)
        except BaseException as error:
            phase.obstacles.append(repr(error))
        new = [one for one in sys.modules if one not in modules and not is_kept(one)]
        obstacles = phase.obstacles + inputs.take_obstacles() + [f"{one} keeps the date" for one in new if keeps_date(sys.modules[one])]
        if variables != inputs.variables.storage or (handlers, level) != (logging.root.handlers, logging.root.level):
            obstacles.append("it changes variables or the root logger")
        if obstacles:
            self.skipped[name] = obstacles[0]
            forget(new)
            inputs.variables.storage.clear()
            inputs.variables.storage.update(variables)
            logging.root.handlers[:] = handlers
            logging.root.setLevel(level)
            for one in loggers.keys() - known_loggers:
                if package_of(one) not in sys.stdlib_module_names:
                    del loggers[one]
            return
        files = {file: state_of(*file) for file in list(inputs.files.used.items())}
        for package in set(map(package_of, new)) & sys.modules.keys():
            library = self.libraries[package]
            library.modules[package] = sys.modules[package]
            library.variables.update({variable: inputs.variables.initial.get(variable) for variable in inputs.variables.used})
            library.files.update(files)
            library.loggers += [logger for one in loggers.keys() - known_loggers if isinstance(logger := loggers[one], logging.Logger)]

    def note_clock(self) -> None:
        phase.obstacles.append(f"{caller()} reads the clock")

    @contextlib.contextmanager
    def watch_imports(self) -> Iterator[None]:
        def note(name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0, package: Any = None) -> None:
            # Both the package whose top level runs and the one whose function imports may keep the result.
            for user in (importing_package(), package_of(sys._getframe(2).f_globals.get("__name__", ""))):
                if user and not level:
                    self.libraries[user].imports.add(package_of(name))

        with spy_on([(builtins, "__import__"), (importlib, "import_module")], note):
            yield


def attributes(module: object) -> list[tuple[str, object]]:
    """Does not make a lazy module load."""
    try:
        return list(object.__getattribute__(module, "__dict__").items())
    except AttributeError:
        return []


def keeps_date(module: object) -> bool:
    """`datetime.now` cannot be observed, but its result can."""
    today = datetime.datetime.now().toordinal()
    dates: list[Any] = [value for _, value in attributes(module) if issubclass(type(value), datetime.date)]
    return any(abs(value.toordinal() - today) <= 1 for value in dates)
