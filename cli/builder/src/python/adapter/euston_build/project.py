"""The project's entry point and its requirements files."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from .system import BuildError


@dataclass(frozen=True)
class Entry:
    module: str
    # An attribute or a call. Empty for the usual names.
    attribute: str
    # The directories, relative to the project, from which the module is imported and in which it is.
    root: str
    directory: str


def parse_entry(text: str, project: Path) -> Entry:
    name, _, attribute = text.partition(":")
    file = PurePosixPath(os.path.normpath(name))
    if file.is_absolute() or ".." in file.parts or file.suffix != ".py" or not (project / file).is_file():
        raise BuildError(f"the entry {text!r} names no Python file of the project; write FILE:ATTRIBUTE, such as src/app.py:app")
    root = file.parent
    source = (project / file).read_text(encoding="utf-8", errors="replace")
    # A package needs no __init__.py, so the file's imports also tell where its name begins.
    for dots, directory in enumerate(list(file.parents)[:-1], start=1):
        path = project / directory
        pattern = rf"from\s+\.{{{dots}}}"
        # Otherwise the name may mean what is inside.
        if not ((path / path.name).is_dir() or (path / f"{path.name}.py").is_file()):
            pattern += rf"|(from|import)\s+{re.escape(path.name)}\b"
        has_init = directory == root and (path / "__init__.py").is_file() and not (path / path.name / "__init__.py").is_file()
        if has_init or re.search(rf"^\s*({pattern})", source, re.MULTILINE):
            root = directory.parent
    parts = file.relative_to(root).with_suffix("").parts
    module = ".".join(parts[:-1] if parts[-1] == "__init__" and len(parts) > 1 else parts)
    return Entry(module, attribute.strip(), str(root), str(file.parent))


def with_included(file: Path, seen: set[Path]) -> list[Path]:
    """A requirements file, and those that it names with -r or -c."""
    if not file.is_file() or file.resolve() in seen:
        return []
    seen.add(file.resolve())
    names = requirement_options(file, "--requirement|--constraint|-r|-c")
    return [file, *(path for name in names for path in with_included(file.parent / name, seen))]


def requirement_options(file: Path, pattern: str) -> list[str]:
    """The values of the options in a requirements file whose names match."""
    # Without NUL bytes, the options of a file in UTF-16 match too.
    text = file.read_bytes().replace(b"\0", b"").decode(errors="ignore")
    return [value.strip("\"'") for value in re.findall(rf"^\s*(?:{pattern})[\s=\\]*(\S+)", text, re.MULTILINE)]
