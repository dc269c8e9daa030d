"""Assembles .euston/build.

    app.wasm        the interpreter, with a snapshot of the imported application, or of only its libraries
    files/0         the project, and in .euston/installed what installing it adds
    shared/1        the packages
    shared/2        the adapter
    shared/python   the standard library

componentize-py chooses these names, and the snapshot refers to them.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
from dataclasses import asdict
from pathlib import Path
from typing import Any

from . import installation, packages
from .component import componentize, copy_library, precompile, standard_library
from .listing import Listing, copy
from .project import Entry
from .requirements import STATE, Package, compile_lock, plain_request, read_toml
from .resolution import resolve
from .system import ADAPTER, cached, link_tree, publish, remove, say, temporary_directory, warn
from .toolchain import SPIN_SDK, Toolchain

BUILD = Path(".euston", "build")


def added_files() -> list[str]:
    """The paths of the files that only a container has."""
    settings = read_toml(Path("euston.toml"))
    return sorted([*settings.get("files", {}), *settings.get("secret-files", {})])


def build(toolchain: Toolchain, entry: Entry, listing: Listing) -> None:
    library, entries, has_sdk = fetch(toolchain)
    variables = sorted(filter(None, os.environ.get("EUSTON_VARIABLES", "").split(",")))
    task = {"entry": asdict(entry), "variables": variables, "added_files": added_files(), "spin_sdk": has_sdk}
    base = fingerprint([toolchain.id, task, entries], [ADAPTER / "world.wit", *adapter_files(), *installation.files()])
    digest = fingerprint([base, listing.directories], listing.files)
    stamp = STATE / "build.json"
    previous = json.loads(stamp.read_text()) if stamp.is_file() else {}
    if previous.get("digest") == digest and (BUILD / "app.wasm").is_file():
        warnings = previous["warnings"]
    else:
        stamp.unlink(missing_ok=True)
        remove(BUILD)
        link_tree(library, BUILD / "shared" / "python")
        for directory in entries:
            link_tree(directory, BUILD / "shared" / "1")
        copy_library(BUILD / "shared" / "2")
        warnings = snapshot(toolchain, task, listing, base)
        stamp.write_text(json.dumps({"digest": digest, "warnings": warnings}))
    for warning in warnings:
        warn(warning)


def fetch(toolchain: Toolchain) -> tuple[Path, list[Path], bool]:
    """Returns the directories of the standard library and the packages, and whether the project requires Spin's SDK."""
    resolution = resolve(toolchain, STATE)
    resolved = resolution.packages
    sdk = next((package for package in resolved if package.name == "spin-sdk"), None)
    if sdk and sdk.version != SPIN_SDK:
        warn(f"the image has spin-sdk {SPIN_SDK} instead of {sdk.version}, because the adapter is built on it")
    wanted = [one for one in resolved if one is not sdk and packages.local_directory(one, STATE) != Path.cwd()]
    with resolution.explained():
        library, entries = prepare(toolchain, wanted)
    if not any(package.name == "setuptools" for package in wanted) and any(map(packages.imports_pkg_resources, entries)):
        entries += prepare(toolchain, list(compile_lock(toolchain, STATE / "pylock.setuptools.toml", plain_request(["setuptools<81"])).values()))[1]
    # A sandbox has no time zone database of the system.
    if not any(package.name == "tzdata" for package in wanted):
        entries.append(toolchain.zones)
    if resolution.lacks_psutil:
        entries.append(cached("psutil-absent", lambda target: (target / "psutil.absent").touch()))
    return library, entries, bool(sdk)


def adapter_files() -> list[Path]:
    return sorted(path for path in ADAPTER.glob("euston*/**/*") if path.suffix in (".py", ".so"))


def fingerprint(inputs: object, files: list[Path]) -> str:
    digest = hashlib.sha256(json.dumps(inputs, default=str).encode())
    for path in files:
        digest.update(os.fsencode(path) + b"\0" + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()


def prepare(toolchain: Toolchain, wanted: list[Package]) -> tuple[Path, list[Path]]:
    """Returns the cache's entries for the standard library and the packages.

    They include bytecode, since each sandbox would otherwise compile what it imports late.
    """
    entries = [packages.cache_entry(package, STATE) for package in wanted]
    missing = [(package, entry) for package, entry in zip(wanted, entries) if not entry.is_dir()]
    if missing:
        with temporary_directory() as work:
            say(f"Installing {', '.join(package.name for package, _ in missing)}")
            packages.fetch_all(toolchain, [(package, Path(work, entry.name)) for package, entry in missing], STATE)
            say("Compiling their bytecode (once)")
            precompile(toolchain, Path(work))
            for _, entry in missing:
                publish(Path(work, entry.name), entry)
    return standard_library(toolchain), entries


def snapshot(toolchain: Toolchain, task: dict[str, Any], listing: Listing, base: str) -> list[str]:
    """Writes app.wasm and the project's files, and returns the warnings. `base` identifies all inputs but the project."""
    mounts = (BUILD / "files" / "0", BUILD / "shared" / "1", BUILD / "shared" / "2")

    def run(extra: dict[str, Any]) -> dict[str, Any]:
        copy(listing, mounts[0])
        installation.copy(mounts[0])
        return componentize(toolchain, mounts, {**task, **extra}, BUILD / "app.wasm")

    say("Importing the application")
    report = run({})
    warnings: list[str] = report["warnings"]
    if not report.get("done"):
        # This snapshot has none of the project's code, so most changes keep it, and nodes need not compile it again.
        kept = STATE / "packages.wasm"
        stamp, digest = kept.with_suffix(".json"), fingerprint([base, sorted(set(report["preload"]))], [])
        previous = json.loads(stamp.read_text()) if stamp.is_file() and kept.is_file() else {}
        if previous.get("digest") != digest:
            say("Importing only its packages")
            stamp.unlink(missing_ok=True)
            # A run that meets an obstacle reports fewer modules, and one without modules meets none.
            for is_last in (False, False, True):
                if not report.get("done"):
                    report = run({"preload": [] if is_last else report["preload"]})
            previous = {"digest": digest, "warnings": report["warnings"]}
            shutil.copy(BUILD / "app.wasm", kept)
            stamp.write_text(json.dumps(previous))
        shutil.copy(kept, BUILD / "app.wasm")
        warnings += previous["warnings"]
        # The import may have written files. Only its bytecode is kept.
        own = {mounts[0] / path for path in listing.files}
        for path in [path for path in mounts[0].rglob("*") if path.is_file() and path not in own and path.suffix != ".pyc"]:
            path.unlink()
        for path in listing.files:
            shutil.copy2(path, mounts[0] / path)
        installation.copy(mounts[0])
    (BUILD / "files" / "tmp").mkdir(exist_ok=True)
    return warnings
