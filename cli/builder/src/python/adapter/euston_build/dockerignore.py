"""Applies .dockerignore to Python files, such as the settings for development. Other files stay, because a Dockerfile often generates them."""

from __future__ import annotations

import posixpath
import re
from pathlib import Path

from .project import Entry
from .system import BuildError, warn

TOKEN = re.compile(r"\*\*+/?|\\.|\[(?:\\.|[^]\\])+]|.")
WILDCARDS = {"*": "[^/]*", "?": "[^/]"}


def translate(token: re.Match[str]) -> str:
    text = token[0]
    if text.startswith("**"):
        is_outer = token.end() == len(token.string) or (token.start() == 0 and not text.endswith("/"))
        return ".*" if is_outer else "(?:.*/)?"
    return text if text.startswith("[") else WILDCARDS.get(text) or re.escape(text[-1])


def parse(text: str) -> list[tuple[re.Pattern[str], bool]]:
    """Each rule, and whether it excludes its matches. The one with precedence is first."""
    rules = []
    for number, line in enumerate(text.splitlines(), start=1):
        if line.strip() and not line.startswith("#"):
            pattern = posixpath.normpath(line.strip().removeprefix("!").strip()).lstrip("/")
            try:
                rules.append((re.compile(TOKEN.sub(translate, pattern) + "(?:/|$)"), not line.strip().startswith("!")))
            except re.error:
                raise BuildError(f".dockerignore:{number}: {line.strip()!r} is not a valid pattern") from None
    return rules[::-1]


def apply(project: Path, files: list[Path], entry: Entry) -> list[Path]:
    """Returns the files that stay."""
    if not (file := project / ".dockerignore").is_file():
        return files
    rules = parse(file.read_text(encoding="utf-8-sig", errors="replace"))
    sources = (path for path in files if path.suffix == ".py")
    excluded = {path for path in sources if next((excludes for rule, excludes in rules if rule.match(path.as_posix())), False)}
    module = Path(entry.root, *entry.module.split("."))
    if excluded & {module.with_suffix(".py"), module / "__init__.py"}:
        warn(".dockerignore is not applied, because it excludes the entry")
        return files
    return [path for path in files if path not in excluded]
