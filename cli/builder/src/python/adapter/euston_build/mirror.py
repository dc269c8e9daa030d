"""Gives pip, which installs the toolchain, and uv, which installs the packages, each other's mirror.

Neither reads the settings of the other. Here all settings have pip's names.
"""

from __future__ import annotations

import configparser
import importlib
import os
import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .project import requirement_options, with_included
from .system import BuildError, warn

Settings = dict[str, str]

ETC = Path("/etc")

# The variables of uv for each setting. The first is the current name.
UV_VARIABLES = {
    "index-url": ["UV_DEFAULT_INDEX", "UV_INDEX_URL"],
    "extra-index-url": ["UV_INDEX", "UV_EXTRA_INDEX_URL"],
    "trusted-host": ["UV_INSECURE_HOST"],
    "cert": ["SSL_CERT_FILE"],
    "client-cert": ["SSL_CLIENT_CERT"],
}


@dataclass(frozen=True)
class Mirror:
    # What applies to the project's packages.
    settings: Settings
    # The variables to add to each tool's environment.
    pip_env: dict[str, str]
    uv_env: dict[str, str]


def find() -> Mirror:
    """Reads the environment, and the files of the machine, the user and the project."""
    files = with_included(Path("requirements.txt"), set())
    pip_files = read_pip_files()
    # As with pip, the options in requirements.txt override its settings.
    for file in files:
        for url in requirement_options(file, "--index-url|-i"):
            pip_files["index-url"] = os.path.expandvars(url)
        for url in requirement_options(file, "--extra-index-url"):
            pip_files["extra-index-url"] = f"{pip_files.get('extra-index-url', '')} {os.path.expandvars(url)}".strip()
    return combine(os.environ, pip_files, read_uv_files())


def combine(env: Mapping[str, str], pip_files: Settings, uv_files: Settings) -> Mirror:
    """Variables override files. On the same level, a tool's own setting overrides that of the other."""
    pip = {key: env[pip_variable(key)] for key in UV_VARIABLES if env.get(pip_variable(key))}
    # uv allows NAME=URL.
    uv = {key: re.sub(r"(?<!\S)[\w.-]+=", "", env[name]) for key, names in UV_VARIABLES.items() for name in reversed(names) if env.get(name)}
    for_pip, for_uv = uv_files | pip_files | uv | pip, pip_files | uv_files | pip | uv
    # SSL_CERT_FILE is not specific to uv, so it does not replace the CA that pip has for its mirror.
    cert = {key: value for key, value in (pip_files | pip).items() if key == "cert"}
    own = uv_files | uv
    return Mirror(
        settings=for_uv | cert,
        pip_env={pip_variable(key): value for key, value in (for_pip | cert).items()},
        uv_env={UV_VARIABLES[key][0]: value for key, value in for_uv.items() if value != own.get(key)},
    )


def without_credentials(urls: str) -> str:
    return re.sub(r"//\S*@", "//", urls)


def pip_variable(key: str) -> str:
    return f"PIP_{key.upper().replace('-', '_')}"


def system_directories() -> list[Path]:
    return [Path(name) for name in (os.environ.get("XDG_CONFIG_DIRS") or str(ETC / "xdg")).split(":")] + [ETC]


def user_directory() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"))


def pip_paths() -> list[Path]:
    """Later files override earlier ones. `pip config` could list them, but the build also runs without pip."""
    named = os.environ.get("PIP_CONFIG_FILE", "")
    if named == os.devnull:
        return []
    home = Path(os.path.expanduser("~"))
    system = [directory / "pip" for directory in system_directories()[:-1]] + [ETC]
    user = user_directory() / "pip"
    if sys.platform == "darwin":
        support = "Library/Application Support/pip"
        system = [Path("/", support), Path("/opt/homebrew/share/pip")]
        user = home / support if (home / support).is_dir() else home / ".config/pip"
    directories = [*system, *([] if os.path.exists(named) else [home / ".pip", user]), Path(sys.prefix)]
    return [directory / "pip.conf" for directory in directories] + ([Path(named)] if named else [])


def read_pip_files() -> Settings:
    sections: dict[str, Settings] = {"global": {}, "install": {}}
    for path in pip_paths():
        parser = configparser.RawConfigParser()
        try:
            parser.read(path)
        except (configparser.Error, ValueError) as error:
            raise BuildError(f"cannot read {path}: {error}") from None
        for name in filter(parser.has_section, sections):
            sections[name] |= {key.replace("_", "-").removeprefix("--"): value for key, value in parser.items(name)}
    pairs = (pair for section in sections.values() for pair in section.items())
    return {key: os.path.expanduser(value.replace("\n", " ").strip()) for key, value in pairs if value and key in UV_VARIABLES}


def read_uv_files() -> Settings:
    if named := os.environ.get("UV_CONFIG_FILE"):
        return read_uv_file(Path(named)) or {}
    settings: Settings = {}
    if os.environ.get("UV_NO_CONFIG", "").lower() not in ("1", "true", "yes", "on"):
        system = [directory / "uv/uv.toml" for directory in system_directories()]
        for paths in (system, [user_directory() / "uv/uv.toml"], project_files()):
            settings |= next((found for found in map(read_uv_file, paths) if found is not None), {})
    return settings


def project_files() -> list[Path]:
    """The files in which uv looks for a project's settings, in order."""
    return [directory / name for directory in (Path.cwd(), *Path.cwd().parents) for name in ("uv.toml", "pyproject.toml")]


def project_configures_uv() -> bool:
    return any(read_uv_file(path) is not None for path in project_files())


def read_uv_file(path: Path) -> Settings | None:
    """Returns None if the file does not configure uv."""
    if not os.path.isfile(path) or (path.name == "pyproject.toml" and b"tool.uv" not in path.read_bytes()):
        return None
    try:
        table = parse_toml(path)
        table = table.get("tool", {}).get("uv") if path.name == "pyproject.toml" else table
        return None if table is None else uv_settings(table | table.get("pip", {}))
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise BuildError(f"cannot read uv's settings in {path}: {error!r}") from None


def uv_settings(table: dict[str, Any]) -> Settings:
    indexes = [index for index in table.get("index", []) if not index.get("explicit")]
    lists = {
        "index-url": [index["url"] for index in indexes if index.get("default")][:1] or [table.get("index-url", "")],
        "extra-index-url": [index["url"] for index in indexes if not index.get("default")] + table.get("extra-index-url", []),
        "trusted-host": table.get("allow-insecure-host", []),
    }
    return {key: " ".join(values) for key, values in lists.items() if any(values)}


def parse_toml(path: Path) -> dict[str, Any]:
    """Before Python 3.11, only pip has a parser until the toolchain is installed."""
    for module in ("tomllib", "tomli", "pip._vendor.tomli"):
        with suppress(ImportError):
            return dict(importlib.import_module(module).loads(path.read_text(encoding="utf-8")))
    warn(f"this Python cannot read {path}; if the toolchain needs a mirror, set PIP_INDEX_URL")
    return {}
