"""The command's export. componentize-py imports this module during the build."""

import gc
import importlib
import json
import mimetypes
import os
import sys
import tempfile

from euston_wit import exports

import euston._backend

from .. import compat, phase, survey, warmup
from ..compat import archives, missing, storage
from ..mounts import ADAPTER, EXCHANGE, LIBRARY, PACKAGES, PROJECT, UNUSED_LIBRARY, compile_tree
from . import absent, commands, django_start, django_static, index, modules, services, serving, signals, snapshots, sockets, sqlite_files
from . import system, terminal, threads, tracing, unix
from .command_line import take_variables
from .native import NATIVE
from .preload import Preloader


class WasiCliRun026(exports.WasiCliRun026):  # type: ignore[misc]
    def run(self) -> None:
        phase.is_build = False
        NATIVE.start_threads()
        system.run_and_exit(start)


def start() -> None:
    words = sys.argv[1:]
    os.environ.update(take_variables(words))
    unix.resume()
    PRELOADER.inputs.randomness.reseed()
    system.resume()
    terminal.attach()
    if (files := os.environ.get("EUSTON_SQLITE_FILES")) is not None:
        sqlite_files.configure(files)
    snapshots.configure(os.environ.get("EUSTON_SQLITE_WAL", "false"))
    commands.run(words)


def install() -> None:
    system.buffer_lines()
    patches: dict[str, compat.Patch] = {name: patch for name, patch in missing.PATCHES.items() if name != "flask"}
    for part in (archives, storage, sqlite_files, django_static, threads, signals, sockets, system, terminal, tracing, serving):
        patches.update(part.PATCHES)
    compat.install(patches)
    sys.meta_path.insert(0, absent.Finder())
    euston._backend.use(services.ProcessBackend())


def preload() -> Preloader:
    compile_tree(ADAPTER)
    sys.path[:] = map(str, [LIBRARY, PACKAGES, ADAPTER])
    for root in (LIBRARY, PACKAGES, ADAPTER):
        index.add(str(root), UNUSED_LIBRARY if root is LIBRARY else ())
    os.chdir(PROJECT)
    os.environ.clear()
    os.environ.update(system.DEFAULTS)
    warmup.import_all([*modules.STANDARD, *warmup.LATE_IMPORTS["sys"]])
    mimetypes.init()
    preloader = Preloader()
    tempfile.tempdir = "/tmp"
    with survey.capture_output():
        sys.meta_path.insert(0, libraries := preloader.load(modules.candidates(str(PACKAGES))))
    if django := libraries.waiting.get("django"):
        django_start.prepare(django.modules, str(ADAPTER))
    tempfile.tempdir = None
    # The project's directory was empty.
    sys.path_importer_cache.pop(str(PROJECT), None)
    importlib.invalidate_caches()
    report = {"done": True, "skipped": preloader.skipped, "zone_lookup": NATIVE.zone_lookup(), "overrides": NATIVE.overrides() + NATIVE.thread_overrides()}
    (EXCHANGE / "report.json").write_text(json.dumps(report))
    return preloader


install()
PRELOADER = preload()
gc.collect()
# A collection would write to every object, and so copy the snapshot's pages for each process.
gc.freeze()
