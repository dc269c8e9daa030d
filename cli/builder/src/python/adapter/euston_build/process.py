"""Assembles .euston/build for process mode. The snapshot depends only on the packages, so projects share it through the cache."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
from dataclasses import asdict
from pathlib import Path

from . import corrections, image, installation
from .component import componentize, copy_library
from .image import BUILD, fingerprint
from .listing import Listing, copy
from .project import Entry
from .requirements import STATE
from .system import ADAPTER, BuildError, cache, cached, link_tree, remove, say, temporary_directory
from .toolchain import Toolchain

SNAPSHOTS_KEPT = 16


def build(toolchain: Toolchain, entry: Entry, listing: Listing) -> None:
    library, packages = fetch(toolchain)
    settings = {**asdict(entry), "is_worker": os.environ.get("EUSTON_WORKER") == "1", "threads": int(os.environ.get("EUSTON_THREADS", 1))}
    state = {"snapshot": identify(toolchain, packages), "project": fingerprint([settings, listing.directories], [*listing.files, *installation.files()])}
    stamp = STATE / "build.json"
    previous = json.loads(stamp.read_text()) if stamp.is_file() and (BUILD / "app.wasm").is_file() else {}
    if previous == state:
        return
    stamp.unlink(missing_ok=True)
    if previous.get("snapshot") != state["snapshot"]:
        source = snapshot(toolchain, packages)
        remove(BUILD)
        link_tree(source, BUILD)
        link_tree(library, BUILD / "shared" / "python")
        for directory in packages:
            link_tree(directory, BUILD / "shared" / "1")
    copy(listing, BUILD / "files" / "0")
    installation.copy(BUILD / "files" / "0")
    (BUILD / "files" / "tmp").mkdir(exist_ok=True)
    (BUILD / "files" / "euston-python.json").write_text(json.dumps(settings))
    STATE.mkdir(parents=True, exist_ok=True)
    stamp.write_text(json.dumps(state))


def fetch(toolchain: Toolchain) -> tuple[Path, list[Path]]:
    library, packages, has_sdk = image.fetch(toolchain)
    if has_sdk:
        raise BuildError('spin-sdk works only in a handler; remove its requirement, or write mode = "handler" under [sandbox] in euston.toml')
    return library, packages


def identify(toolchain: Toolchain, packages: list[Path]) -> str:
    sources = [ADAPTER / "process.wit", *image.adapter_files()]
    return fingerprint([toolchain.id, [path.name for path in packages], [path.read_bytes().hex() for path in sources]], [])[:20]


def snapshot(toolchain: Toolchain, packages: list[Path]) -> Path:
    """Returns the cache's entry with app.wasm and shared/2."""

    def fill(target: Path) -> None:
        say("Importing the packages")
        adapter = target / "shared" / "2"
        copy_library(adapter, is_process=True)
        link_tree(toolchain.server, adapter)
        with temporary_directory() as work:
            empty, merged = Path(work, "empty"), Path(work, "packages")
            empty.mkdir()
            for directory in packages:
                link_tree(directory, merged)
            report = componentize(toolchain, (empty, merged, adapter), {"libraries": True}, target / "app.wasm")
        (target / "app.wasm").write_bytes(corrections.correct((target / "app.wasm").read_bytes(), report["zone_lookup"]))
        (target / "not-preloaded.json").write_text(json.dumps(report["skipped"], indent=2))
        # Projects keep their own links to the files.
        for old in sorted(cache().glob("snapshots/*"), key=os.path.getmtime, reverse=True)[SNAPSHOTS_KEPT - 1 :]:
            with temporary_directory() as trash, contextlib.suppress(FileNotFoundError):
                shutil.move(old, trash)

    return cached(f"snapshots/{identify(toolchain, packages)}", fill)
