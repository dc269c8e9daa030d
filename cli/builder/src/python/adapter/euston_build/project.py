"""The project's entry point, its requirements files, and the files that go into the image."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from .system import BuildError

JUNK_DIRECTORIES = {"__pycache__", "node_modules"}
# Files that mark a virtual environment, or the output of another tool.
JUNK_MARKERS = {"pyvenv.cfg", "conda-meta", "CACHEDIR.TAG"}
JUNK_SUFFIXES = (".pyc", "_wasm32.whl", ".env", "-journal", "-wal", "-shm")
SQLITE_HEADER = b"SQLite format 3\0"
PRIVATE_KEY = re.compile(rb"\s*-----BEGIN [A-Z ]*PRIVATE KEY-----")
PACKAGING_FILE = re.compile(r"(.*/)?((requirements/|[^/]*(requirements|constraints))[^/]*\.(txt|in)|(pyproject|uv)\.toml|(uv|poetry|Pipfile)\.lock|Pipfile|pip\.conf)")
# A password or a token, but no reference to a variable.
URL_CREDENTIALS = re.compile(rb"https?://([^\s/@:]*:(?!\$\{)[^\s/@]*|(?!\$\{)[^\s/@:]+)@")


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


@dataclass
class Listing:
    files: list[Path] = field(default_factory=list)
    directories: list[Path] = field(default_factory=list)
    # What the application may miss: relative paths, and why each is left out.
    withheld: list[tuple[Path, str]] = field(default_factory=list)


def list_files(project: Path, env_files: list[str]) -> Listing:
    listing = Listing()
    project = project.resolve()
    secret = {(project / name).resolve() for name in env_files}
    requirements = {path.resolve() for path in with_included(project / "requirements.txt", set())}

    def visit(directory: Path, ancestors: set[Path]) -> None:
        for path in sorted(directory.iterdir()):
            relative, real = path.relative_to(project), path.resolve()
            if path.name.startswith(".") or real in secret or real in ancestors:
                continue
            if path.is_dir() and (path.name in JUNK_DIRECTORIES or any((path / name).exists() for name in JUNK_MARKERS)):
                continue
            if not real.is_relative_to(project) or any(part.startswith(".") for part in real.relative_to(project).parts):
                listing.withheld.append((relative, "it links to a hidden file, or out of the project"))
            elif path.is_dir():
                listing.directories.append(relative)
                visit(path, {*ancestors, real})
            elif path.is_file() and not path.name.endswith(JUNK_SUFFIXES):
                is_packaging = real in requirements or PACKAGING_FILE.fullmatch(relative.as_posix())
                if is_packaging and URL_CREDENTIALS.search(path.read_bytes().replace(b"\0", b"")):
                    listing.withheld.append((relative, "it has credentials in a URL"))
                elif reason := reason_to_withhold(path):
                    listing.withheld.append((relative, reason))
                else:
                    listing.files.append(relative)

    visit(project, {project})
    return listing


def reason_to_withhold(path: Path) -> str | None:
    with path.open("rb") as file:
        start = file.read(100)
    if start.startswith(SQLITE_HEADER):
        return "it is a local database"
    return "it is a private key" if PRIVATE_KEY.match(start) else None
