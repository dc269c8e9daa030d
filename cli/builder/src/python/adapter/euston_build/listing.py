"""The project's files that go into the image. The CLI chooses them."""

from __future__ import annotations

import json
import shutil
from dataclasses import dataclass
from pathlib import Path

from .system import BuildError, remove

FILE = Path(".euston", "files.json")


@dataclass(frozen=True)
class Listing:
    files: list[Path]
    # Parents come first.
    directories: list[Path]


def read() -> Listing:
    try:
        table = json.loads(FILE.read_bytes())
        return Listing(paths(table["files"]), paths(table["directories"]))
    except FileNotFoundError:
        raise BuildError(f"{FILE} is missing; build with `euston deploy`, which lists the project's files in it") from None
    except (ValueError, KeyError, TypeError) as error:
        raise BuildError(f"cannot read {FILE}: {error!r}") from None


def paths(names: object) -> list[Path]:
    if not isinstance(names, list):
        raise TypeError("expected a list of paths")
    found = [Path(name) for name in names]
    for path in found:
        if path.is_absolute() or not path.parts or ".." in path.parts:
            raise ValueError(f"{path} is not in the project")
    return found


def copy(listing: Listing, target: Path) -> None:
    remove(target)
    for directory in [Path(), *listing.directories]:
        (target / directory).mkdir(parents=True)
    for path in listing.files:
        shutil.copy2(path, target / path)
