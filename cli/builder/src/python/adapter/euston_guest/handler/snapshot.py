"""The build's steps inside the guest. componentize-py then takes a snapshot of the interpreter's memory.

The snapshot has the imported application if its top-level code needs nothing from a sandbox. Otherwise the
report lists the packages that it imports, and a second run takes a snapshot of only those. A sandbox discards
either kind of import if that used a variable or a file that is different in its container.
"""

import ast
import contextlib
import gc
import importlib
import json
import os
import pkgutil
import shutil
import sys
import tempfile
import traceback
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .. import installed, phase, survey, warmup
from ..application import EntryError
from ..mounts import ADAPTER, EXCHANGE, LIBRARY, PACKAGES, PROJECT, UNUSED_LIBRARY, compile_tree
from .application import Application
from ..extension import extension
from ..inputs import Inputs
from ..inputs.randomness import DRAWS
from ..rewind import Checkpoint, forget

OUTPUT_CHARACTERS_MAX = 2000
OBSTACLES_SHOWN_MAX = 8
DEFAULTS = {"HOME": "/tmp"}
DEFERRAL = "So each sandbox imports the project when it starts, which delays its first request"

Report = dict[str, Any]


@dataclass
class Snapshot:
    """What a sandbox needs to continue from the build."""

    application: Application
    # The variables that top-level code has set, which componentize-py deletes.
    defaults: dict[str, str] = field(default_factory=dict)
    inputs: Inputs = field(init=False)
    before_imports: Checkpoint = field(init=False)

    def resume(self) -> None:
        self.inputs.randomness.reseed()
        arguments = ["sys.argv"] if sys.argv[1:] else []
        if differences := self.inputs.differences() + arguments:
            phase.warn(
                f"top-level code uses {', '.join(differences)}, which the build did not have. So each sandbox imports the project and "
                "its packages again, which delays its first request. It is faster to set variables with `euston deploy`, and to read files in a handler"
            )
            self.before_imports.rewind()
            self.application = Application(self.application.module, self.application.attribute)
            self.defaults = DEFAULTS
        if not self.application.server:
            installed.activate()
        for name, value in self.defaults.items():
            os.environ.setdefault(name, value)
        sys.argv[:] = sys.argv or [self.application.module]
        sys.stdout.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]


def take() -> Snapshot:
    """Does the build's task and writes the report. Exits if there is to be no snapshot."""
    task = json.loads((EXCHANGE / "task.json").read_text())
    entry = task.get("entry", {})
    snapshot = Snapshot(Application(entry.get("module", ""), entry.get("attribute", "")))
    with survey.capture_output() as output:
        report = precompile(task["library"]) if task.get("precompile") else load(task, snapshot)
    if "error" in report and output:
        report["error"] += f"\nIts output was:\n{''.join(output)[-OUTPUT_CHARACTERS_MAX:].rstrip()}"
    (EXCHANGE / "report.json").write_text(json.dumps({"warnings": phase.warnings, "overrides": extension().overrides(), **report}))
    if not report.get("done"):
        os._exit(1)
    gc.collect()
    # A collection would write to every object, and so copy the snapshot's pages for each sandbox.
    gc.freeze()
    return snapshot


def precompile(library: str | None) -> Report:
    if library:
        ignore = shutil.ignore_patterns(*UNUSED_LIBRARY)
        for directory, names, files in os.walk(LIBRARY):
            names[:] = set(names) - ignore(directory, names)
            target = PACKAGES / library / Path(directory).relative_to(LIBRARY)
            target.mkdir()
            for name in files:
                (target / name).write_bytes(Path(directory, name).read_bytes())
    compile_tree(PACKAGES)
    return {}


def load(task: dict[str, Any], snapshot: Snapshot) -> Report:
    if task["spin_sdk"]:
        sdk = importlib.import_module("spin_sdk")
        warmup.import_all(module.name for module in pkgutil.iter_modules(sdk.__path__, "spin_sdk."))
    compile_tree(PROJECT)
    compile_tree(ADAPTER)
    root, directory = PROJECT / task["entry"]["root"], PROJECT / task["entry"]["directory"]
    sys.path[:] = dict.fromkeys(map(str, [root, PROJECT, LIBRARY, PACKAGES, ADAPTER]))
    # Packages must not import the project into their own snapshot, so `resume` then does this.
    if "preload" not in task:
        installed.activate()
    sys.path[:] = dict.fromkeys([*sys.path, str(directory)])
    importlib.invalidate_caches()
    os.chdir(PROJECT)
    os.environ.clear()
    os.environ.update(DEFAULTS)
    tempfile.tempdir = "/tmp"
    survey.guard_sockets()
    snapshot.before_imports = Checkpoint()
    snapshot.inputs = Inputs(task["variables"], task["added_files"], has_placeholders="preload" not in task)
    report = load_packages(task["preload"], snapshot.inputs) if "preload" in task else load_project(task, snapshot)
    snapshot.defaults = dict(os.environ)
    return report


def load_project(task: dict[str, Any], snapshot: Snapshot) -> Report:
    failure: BaseException | None = None
    with snapshot.inputs.watch():
        try:
            app = snapshot.application.load().app
            snapshot.application.context.run(warmup.warm_application, app)
        except BaseException as error:
            failure = error
        warmup.warm_packages()

    obstacles = phase.obstacles[:1] + snapshot.inputs.take_obstacles()
    if failure and (path := missing_path(failure, task["added_files"])):
        obstacles.append(f"it uses {path}")
    if not failure:
        obstacles += [f"it keeps {name} open" for name in survey.open_files()]
    draws = [obstacle for obstacle in obstacles if obstacle.endswith(DRAWS)]
    # After any other obstacle, a failure may be due to a placeholder.
    if failure and (obstacles == draws or is_certain(failure)):
        return {"error": describe(failure)}
    if not obstacles:
        return {"done": True}

    phase.warn(f"top-level code needs what the build does not have: {'; '.join(obstacles[:OBSTACLES_SHOWN_MAX])}. {DEFERRAL}")
    if draws:
        phase.warn("each sandbox gets its own random values; a key that signs sessions or tokens must come from a variable")
    files = {name: str(getattr(module, "__file__", None) or "") for name, module in list(sys.modules.items())}
    names = [name for name, file in files.items() if file.startswith(("/1/", "/2/", "/python/"))]
    names += imported_by_project() if failure else []
    return {"preload": names}


def load_packages(names: list[str], inputs: Inputs) -> Report:
    """If the import of some modules depends on the container, the report lists the others for another run."""
    # The project must not get into the snapshot, but its modules still hide those of the same name.
    path = sys.path[:]
    own = {module.name for module in pkgutil.iter_modules(path[: path.index(str(LIBRARY))])}
    sys.path[:] = map(str, [LIBRARY, PACKAGES, ADAPTER, *filter(os.path.isdir, [installed.SITE])])
    excluded: tuple[str, ...] = ()
    # Parents come first, so that the modules of an excluded package are not tried.
    parts = [name.split(".") for name in names if name.partition(".")[0] not in own]
    names = list(dict.fromkeys(".".join(one[: end + 1]) for one in parts for end in range(len(one))))
    with inputs.watch():
        for name in names:
            if name not in sys.modules and not f"{name}.".startswith(excluded):
                before = set(sys.modules)
                with contextlib.suppress(Exception, phase.NeedsSandbox):
                    importlib.import_module(name)
                if inputs.take_obstacles():
                    excluded += (f"{name}.",)
                    # The modules that import it then meet the same obstacle.
                    forget(sys.modules.keys() - before)
        warmup.warm_packages()
    sys.path[:] = path
    if excluded:
        return {"preload": [name for name in names if name in sys.modules and not f"{name}.".startswith(excluded)]}
    return {"preload": []} if names and inputs.take_obstacles() else {"done": True}


def imported_by_project() -> list[str]:
    """What the project's files import at their top level, for an import that ended early."""
    names = []
    for path in PROJECT.rglob("*.py"):
        if not any(part.startswith(("test", "conftest", "alembic", "migrations")) for part in path.parts):
            with contextlib.suppress(SyntaxError, ValueError):
                for node in ast.parse(path.read_bytes()).body:
                    if isinstance(node, ast.Import):
                        names += [alias.name for alias in node.names]
                    elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                        names.append(node.module)
    return names


def missing_path(error: BaseException, added_files: list[str]) -> str | None:
    """A file that only a container has: one of [files], a volume or /tmp."""
    if isinstance(error, OSError) and isinstance(error.filename, (str, Path)):
        path = Path(os.path.abspath(error.filename))
        if not any(path.is_relative_to(root) for root in (PROJECT, PACKAGES, LIBRARY)) or str(path) in added_files:
            return str(path)
    return next((path for path in added_files if path in str(error)), None)


def is_certain(error: BaseException) -> bool:
    """Whether the failure is independent of variables."""
    if isinstance(error, ModuleNotFoundError):
        return traceback.extract_tb(error.__traceback__)[-1].filename.startswith(phase.PROJECT)
    return isinstance(error, (SyntaxError, EntryError))


def describe(error: BaseException) -> str:
    if isinstance(error, EntryError):
        return str(error)
    summary = traceback.TracebackException.from_exception(error)
    summary.stack[:] = [frame for frame in summary.stack if not frame.filename.startswith((f"{ADAPTER}/", "<frozen", "/python/importlib/"))]
    text = "".join(summary.format()).replace(f'File "{phase.PROJECT}', 'File "').rstrip()
    version = ".".join(map(str, sys.version_info[:2]))
    advice = ""
    if isinstance(error, ModuleNotFoundError):
        is_standard = (error.name or "").partition(".")[0] in sys.stdlib_module_names
        advice = (
            f"\nPython on WASI lacks {error.name}."
            if is_standard
            else "\nRequire its package, unless that is a server or a development tool: an image has none."
        )
    elif isinstance(error, KeyError) and summary.stack and "os.environ" in text:
        advice = "\nSet the variable in euston.toml or with --env."
    return f"cannot import the application with Python {version}:\n{text}{advice}"
