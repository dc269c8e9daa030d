"""Messages, child processes and the shared cache."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

ADAPTER = Path(__file__).resolve().parent.parent
OUTPUT_LINES_MAX = 30
command_seconds_max = 3600


class BuildError(Exception):
    """A failure whose message tells the user what to do."""


class HashError(BuildError):
    """A file differs from the one that was listed. Neither omitting nor compiling its package is the remedy."""


class PackageError(BuildError):
    """A failure that omitting the packages of `names` would avoid."""

    def __init__(self, message: str, names: Sequence[str]) -> None:
        super().__init__(message)
        self.names = names


class NativeCodeError(PackageError):
    """Packages have native code and no build for WASI. `obstacles` says why each cannot be compiled, or has an empty text."""

    def __init__(self, message: str, obstacles: Mapping[str, str]) -> None:
        super().__init__(message, list(obstacles))
        self.obstacles = obstacles


def say(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def warn(message: str) -> None:
    say(f"warning: {message}")


def limit_commands(seconds: int) -> None:
    global command_seconds_max
    command_seconds_max = seconds


def attempt(command: Sequence[str | Path], env: Mapping[str, str] | None = None, cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
    """Runs a command with `env` added to the environment, and captures its output."""
    try:
        return subprocess.run(
            [str(part) for part in command],
            env={**os.environ, **(env or {})},
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=command_seconds_max,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise BuildError(f"cannot run {command[0]}: {error}") from None


def failure(what: str, result: subprocess.CompletedProcess[str]) -> BuildError:
    lines = (result.stderr.strip() or result.stdout.strip()).splitlines()[-OUTPUT_LINES_MAX:]
    return BuildError("\n  ".join([f"{what}:", *lines]))


def run(what: str, command: Sequence[str | Path], env: Mapping[str, str] | None = None, cwd: Path | None = None) -> str:
    """Returns the output of a command that must succeed. `what` begins the error message."""
    result = attempt(command, env, cwd)
    if result.returncode != 0:
        raise failure(what, result)
    return result.stdout


def cache() -> Path:
    root = os.environ.get("EUSTON_CACHE") or Path.home() / ".cache" / "euston"
    return Path(root).resolve() / "python"


def temporary_directory() -> tempfile.TemporaryDirectory[str]:
    """A directory on the cache's file system, from which `publish` can move entries."""
    parent = cache() / "tmp"
    parent.mkdir(parents=True, exist_ok=True)
    return tempfile.TemporaryDirectory(dir=parent)


def publish(source: Path, entry: Path) -> None:
    """Makes a complete directory an entry of the cache, unless a concurrent build was faster."""
    entry.parent.mkdir(parents=True, exist_ok=True)
    try:
        source.rename(entry)
    except OSError:
        if not entry.is_dir():
            raise


def cached(name: str, fill: Callable[[Path], None]) -> Path:
    """Returns an entry of the cache. If it is missing, `fill` writes it into an empty directory."""
    entry = cache() / name
    if not entry.is_dir():
        with temporary_directory() as work:
            content = Path(work, "content")
            content.mkdir()
            fill(content)
            publish(content, entry)
    return entry


def remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def link_tree(source: Path, target: Path) -> None:
    """Merges `source` into `target`, with hard links where the file system allows them."""

    def link(old: str, new: str) -> None:
        # Writing to an existing link would change the cache.
        if os.path.lexists(new):
            os.unlink(new)
        try:
            os.link(old, new)
        except OSError:
            shutil.copy2(old, new)

    shutil.copytree(source, target, copy_function=link, dirs_exist_ok=True)
