"""Writes WASI wheels, for a release or for machines without compilers."""

from __future__ import annotations

from pathlib import Path

from .native import origin
from .requirements import STATE, compile_lock, plain_request, supported
from .resolution import resolve
from .system import BuildError, say, temporary_directory
from .toolchain import Toolchain


def write_wheels(toolchain: Toolchain, directory: Path, requirements: list[str]) -> None:
    """Without requirements, takes the project's."""
    with temporary_directory() as work:
        state = Path(work) if requirements else STATE
        packages = supported(toolchain, state, compile_lock(toolchain, state / "pylock.toml", plain_request(requirements))) if requirements else resolve(toolchain, state).packages
        origins = [found for package in packages if (found := origin.find(package, state))]
    if not origins:
        raise BuildError("none of the packages has a recipe or a WASI wheel")
    directory.mkdir(parents=True, exist_ok=True)
    for found in origins:
        name, content = origin.wheel(toolchain, found)
        (directory / name).write_bytes(content)
        say(f"Wrote {directory / name}")
