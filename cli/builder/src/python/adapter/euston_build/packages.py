"""Fetches packages, and reduces them to what runs on WASI."""

from __future__ import annotations

import hashlib
import json
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from . import choices
from .native import origin, wheels
from .requirements import Package, build_constraints, location
from .system import BuildError, HashError, NativeCodeError, PackageError, cache, failure, remove
from .toolchain import COMPONENTIZE_PY, PYTHON, Toolchain

# Packages that fall back to Python code when their extension is missing.
OPTIONAL_EXTENSIONS = set(
    """
    aiohttp charset-normalizer frozenlist lazy-object-proxy markupsafe msgpack multidict peewee propcache
    protobuf pyrsistent pyyaml simplejson sqlalchemy tornado websockets wrapt yarl zope-interface
    """.split()
)
EXTENSION = re.compile(r".*\.(so(\.[\d.]+)?|pyd|dylib)")
# Sources of extensions and translations, and type stubs.
UNUSED = {".c", ".cpp", ".h", ".pxd", ".pxi", ".pyx", ".pyi", ".po"}
# An old release has wheels only for old versions of Python. Their Python code is the same.
WHEEL_VERSIONS = [PYTHON, "3.12", "3.10", "3.8"]
LINUX_WHEEL = re.compile(r"-(?:cp3(\d+)-cp3\d+m?|cp3\d+-abi3|py3-none)-[^/-]*manylinux[^/-]*x86_64\.whl$")
DOWNLOADS_AT_ONCE = 4


def cache_entry(package: Package, state: Path) -> Path:
    """Where the package is kept with its bytecode. The name changes with its content."""
    source = json.dumps([COMPONENTIZE_PY, package.entry.get("sdist"), wheel_hashes(package)], default=str)
    source += json.dumps([package.entry.get("vcs"), package.entry.get("archive")], default=str)
    if native := origin.find(package, state):
        source += native.id + wheels.REVISION
    if directory := local_directory(package, state):
        files = sorted(path for path in directory.rglob("*") if path.is_file() and not is_generated(path, directory))
        source += repr([(str(path), path.stat().st_mtime_ns) for path in files])
    return cache() / "packages" / f"{package.name}-{package.version}-{hashlib.sha256(source.encode()).hexdigest()[:12]}"


def wheel_hashes(package: Package) -> list[object]:
    return [wheel.get("hashes") for wheel in package.entry.get("wheels", [])]


def is_generated(path: Path, root: Path) -> bool:
    parts = path.relative_to(root).parts
    return any(part.startswith(".") or part in ("build", "__pycache__") or part.endswith(".egg-info") for part in parts)


def local_directory(package: Package, state: Path) -> Path | None:
    directory = package.entry.get("directory")
    return (state / directory["path"]).resolve() if directory else None


def fetch_all(toolchain: Toolchain, targets: list[tuple[Package, Path]], state: Path) -> None:
    """Installs each package into its directory. Fails with the names of all that cannot work."""
    origins = {target: found for package, target in targets if (found := origin.find(package, state))}
    fetch_pure(toolchain, [(package, target) for package, target in targets if target not in origins], state)
    for target, found in origins.items():
        try:
            wheels.install(*origin.wheel(toolchain, found), target)
        except HashError:
            raise
        except BuildError as error:
            raise PackageError(str(error), [found.package.name]) from None
        remove_unused(target)


def fetch_pure(toolchain: Toolchain, targets: list[tuple[Package, Path]], state: Path) -> None:
    """Installs packages that have no WASI wheel, without their optional extensions."""
    with ThreadPoolExecutor(DOWNLOADS_AT_ONCE) as pool:
        list(pool.map(lambda pair: fetch(toolchain, pair[0], pair[1], state), targets))
    if native := [package for package, target in targets if not reduce(package, target)]:
        raise refusal(native, {package.name: origin.obstacle(toolchain, package, state) for package in native})


def refusal(native: list[Package], obstacles: dict[str, str]) -> NativeCodeError:
    lines = [f"native code that is not built for WebAssembly cannot run: {', '.join(f'{one.name} {one.version}' for one in native)}"]
    if compilable := [name for name, reason in obstacles.items() if not reason]:
        lines.append(f"To compile {', '.join(compilable)}, which runs that code on this machine, write under {choices.TABLE}: {choices.read().compile_line(compilable)}")
    if reasons := [f"{name} cannot be compiled: {reason}." for name, reason in obstacles.items() if reason]:
        lines += [*reasons, f"Put a wheel with the tag {wheels.TAG} into wheels/, or replace each package (or the one that requires it)."]
    return NativeCodeError("\n  ".join(lines), obstacles)


def fetch(toolchain: Toolchain, package: Package, target: Path, state: Path) -> None:
    install: list[str | Path] = ["install", "--no-deps", "--link-mode", "copy", "--target", target, *wheels.find_links(), *build_constraints()]
    source = direct_source(package, state)
    linux = ["--only-binary", ":all:", "--python-platform", "x86_64-manylinux_2_39"]
    if source is None and package.is_frozen and (wheel := linux_wheel(package, state)):
        source = wheel[1]
        install += [*linux, "--python-version", wheel[0]]
    elif source is None:
        source = f"{package.name}=={package.version}"
        # These wheels are not those of the project's lock.
        for version in [] if package.is_frozen and "sdist" in package.entry else WHEEL_VERSIONS:
            if toolchain.uv([*install, source, *linux, "--python-version", version]).returncode == 0:
                return
        if "sdist" in package.entry:
            source = verified(package, package.entry["sdist"], state)
    elif source.partition("#")[0].endswith(".whl"):
        install += ["--python-version", PYTHON]
    result = toolchain.uv([*install, f"{package.name} @ {source}" if "://" in source else source])
    if result.returncode != 0 and "Hash mismatch" in result.stderr:
        raise package.hash_error([line for line in result.stderr.splitlines() if line.strip()])
    if result.returncode != 0:
        raise PackageError(str(failure(f"cannot install {package.name} {package.version}; if it has native code, it cannot run", result)), [package.name])


def verified(package: Package, file: dict[str, Any], state: Path) -> str:
    """The URL of a file. uv compares the file with the hash that the project's lock has for it."""
    sha256 = file.get("hashes", {}).get("sha256")
    return location(file, state) + (f"#sha256={sha256}" if sha256 and package.is_frozen else "")


def linux_wheel(package: Package, state: Path) -> tuple[str, str] | None:
    """The version of Python and the URL of the newest wheel for x86-64 Linux."""
    matches = ((LINUX_WHEEL.search(location(wheel, state)), wheel) for wheel in package.entry.get("wheels", []))
    found = [(int(match[1] or PYTHON.partition(".")[2]), verified(package, wheel, state)) for match, wheel in matches if match]
    return (f"3.{max(max(found)[0], 8)}", max(found)[1]) if found else None


def direct_source(package: Package, state: Path) -> str | None:
    """The URL of a pure wheel, or of a package that is not from an index."""
    entry = package.entry
    if directory := local_directory(package, state):
        return directory.as_uri()
    if vcs := entry.get("vcs"):
        inner = f"#subdirectory={vcs['subdirectory']}" if "subdirectory" in vcs else ""
        return f"{vcs['type']}+{vcs['url']}@{vcs['commit-id']}{inner}"
    if archive := entry.get("archive"):
        return verified(package, archive, state)
    return next((verified(package, wheel, state) for wheel in entry.get("wheels", []) if location(wheel, state).endswith("-none-any.whl")), None)


def reduce(package: Package, root: Path) -> bool:
    """Deletes native code and unused files. Returns whether the package works without them."""
    remove_unused(root)
    extensions = [path for path in root.rglob("*") if path.is_file() and EXTENSION.fullmatch(path.name)]
    works = is_known_to_work(package) or all(map(is_optional, extensions))
    for path in extensions:
        path.unlink()
    return works


def is_known_to_work(package: Package) -> bool:
    is_pure = any(wheel.get("url", "").endswith("-none-any.whl") for wheel in package.entry.get("wheels", []))
    return is_pure or package.name in OPTIONAL_EXTENSIONS


def imports_pkg_resources(root: Path) -> bool:
    """Environments had setuptools until Python 3.12, so older packages use it without requiring it."""
    return any(re.search(rb"^(import|from) pkg_resources\b", path.read_bytes(), re.MULTILINE) for path in root.glob("*/__init__.py"))


def remove_unused(root: Path) -> None:
    for name in ("bin", "include", "share", ".lock"):
        remove(root / name)
    for path in [path for path in root.rglob("*") if path.suffix in UNUSED and path.is_file()]:
        if not is_read_by_module(path):
            path.unlink()


def is_read_by_module(source: Path) -> bool:
    """A module that uses cffi may read C code when it is imported, as those of Autobahn do."""
    texts = (path.read_bytes() for path in source.parent.glob("*.py") if path.is_file())
    return source.suffix in (".c", ".h") and any(b"cffi" in text and source.name.encode() in text for text in texts)


def is_optional(extension: Path) -> bool:
    """Whether an extension is by its name an accelerator, or was compiled from a Python file beside it."""
    module = extension.name.partition(".")[0]
    return "speedups" in module or module.endswith("__mypyc") or extension.with_name(f"{module}.py").is_file()
