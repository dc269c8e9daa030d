"""Imports from the image's read-only directories with few calls of the file system, each of which is slow in a sandbox."""

import _imp
import marshal
import os
import sys
from collections.abc import Container
from importlib import machinery, util
from types import CodeType, ModuleType
from typing import Any

LOADERS: list[Any] = [
    (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
    (machinery.SourceFileLoader, machinery.SOURCE_SUFFIXES),
    (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
]
# PEP 552: valid whatever its source is.
UNCHECKED, HEADER_BYTES = util.MAGIC_NUMBER + b"\1\0\0\0", 16
# For each root and package, its entries between slashes.
LISTINGS: dict[str, str] = {}
# By its source file, the code of modules that cannot run during the build.
CODE: dict[str, CodeType] = {}


class Loader(machinery.SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType | None:
        if code := CODE.get(self.path):
            return code
        try:
            with open(util.cache_from_source(self.path), "rb", buffering=0) as file:
                data = file.readall()
        except OSError:
            data = b""
        if not data.startswith(UNCHECKED):
            return super().get_code(fullname)
        loaded: CodeType = marshal.loads(memoryview(data)[HEADER_BYTES:])
        _imp._fix_co_filename(loaded, self.path)  # type: ignore[attr-defined]
        return loaded


class Finder(machinery.FileFinder):
    def find_spec(self, fullname: str, target: ModuleType | None = None) -> machinery.ModuleSpec | None:
        listing, name = LISTINGS[self.path], fullname.rpartition(".")[2]
        path, is_directory, files = f"{self.path}/{name}", f"/{name}/" in listing, listing.count(f"/{name}.")
        if LISTINGS.get(path, "").count("/__init__.") == 1:
            path += "/__init__"
        elif not (is_directory or files):
            return None
        elif is_directory or files > 1 or f"/{name}.py/" not in listing:
            return super().find_spec(fullname, target)
        return util.spec_from_file_location(fullname, f"{path}.py", loader=Loader(fullname, f"{path}.py"))


def find_directory(path: str) -> Finder:
    if path not in LISTINGS:
        raise ImportError(f"{path} has no index")
    return Finder(path, *LOADERS)


def add(root: str, omitted: Container[str] = ()) -> None:
    for directory, children, files in os.walk(root):
        children[:] = [name for name in children if name not in omitted and name != "__pycache__"]
        if directory == root or "__init__.py" in files:
            LISTINGS[directory] = "/".join(["", *children, *(name for name in files if not name.endswith(".pyi")), ""])
            sys.path_importer_cache.pop(directory, None)
        else:
            children.clear()
    if find_directory not in sys.path_hooks:
        sys.path_hooks.insert(0, find_directory)


def keep_code(path: str) -> None:
    if os.path.isfile(path) and (code := Loader("", path).get_code("")):
        CODE[path] = code
