"""Locks, mirrors and builds without a network, with the real pip and uv."""

import copy
import hashlib
import random
import re
import sys
from pathlib import Path

import pytest
from conftest import Index
from euston_build import image, mirror, packages, resolution, toolchain
from euston_build.download import download
from euston_build.system import ADAPTER, BuildError, cache
from euston_build.toolchain import Toolchain

PIP_CONF = "[global]\nindex-url = {}\n"
UV_TOML = '[[index]]\nurl = "{}"\ndefault = true\n'


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def require(index: Index, name: str, code: str = "") -> None:
    index.add(name, code)
    with open("requirements.txt", "a") as file:
        print(name, file=file)


@pytest.fixture(scope="module")
def installed() -> Toolchain:
    return Toolchain()


@pytest.fixture
def lock(home: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Replaces the toolchain's lock files."""
    monkeypatch.setattr(toolchain, "LOCKS", {"tools": home / "lock.txt"})
    monkeypatch.setattr(sys, "path", list(sys.path))
    return home / "lock.txt"


def configured(installed: Toolchain) -> Toolchain:
    tools = copy.copy(installed)
    tools.mirror = mirror.find()
    return tools


@pytest.mark.parametrize("file", sorted(ADAPTER.glob("locks/*.txt")))
def test_a_lock_matches_its_manifest_and_has_only_versions_and_hashes(file: Path) -> None:
    lines = file.read_text().replace("\\\n", "").splitlines()
    wanted = {line for line in file.with_suffix(".in").read_text().splitlines() if not line.startswith("#")}
    assert wanted <= {line.split()[0] for line in lines}
    for line in lines:
        assert re.fullmatch(r"[\w-]+==[\w.]+( ; [\w .*'<>=!]+)?( +--hash=sha256:[0-9a-f]{64})+", line)


@pytest.mark.parametrize(
    ("place", "text"),
    [
        ("PIP_INDEX_URL", "{}"),
        ("UV_DEFAULT_INDEX", "company={}"),
        (".config/pip/pip.conf", PIP_CONF),
        (".config/uv/uv.toml", UV_TOML),
        ("project/pyproject.toml", '[[tool.uv.index]]\nurl = "{}"\n'),
        ("project/requirements.txt", "--index-url {}\n"),
    ],
)
def test_one_setting_selects_the_mirror_for_tools_and_packages(installed: Toolchain, home: Path, lock: Path, index: Index, monkeypatch: pytest.MonkeyPatch, place: str, text: str) -> None:
    if place.isupper():
        monkeypatch.setenv(place, text.format(index.url))
    else:
        write(home / place, text.format(index.url))
    lock.write_text(index.add("tool", "mirrored"))
    assert (Toolchain().tools / "tool.py").read_text() == "mirrored"

    require(index, "library", "mirrored")
    tools = configured(installed)
    (package,) = resolution.resolve(tools, home).packages
    packages.fetch(tools, package, home / "target", home)
    assert (home / "target/library.py").read_text() == "mirrored"


def test_a_changed_tool_is_refused_and_leaves_nothing(lock: Path, index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PIP_INDEX_URL", index.url)
    lock.write_text(index.add("good") + index.add("tool"))
    index.add("tool", "changed")
    with pytest.raises(BuildError, match=r"(?s)cannot install the Python toolchain.*DO NOT MATCH THE HASHES.*tool==1"):
        Toolchain()
    assert list(cache().rglob("*")) == [cache() / "tmp"]


def test_a_repaired_mirror_is_asked_again(lock: Path, index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PIP_INDEX_URL", index.url)
    # pip caches only what comes over HTTPS or from a trusted host.
    monkeypatch.setenv("PIP_TRUSTED_HOST", "127.0.0.1")
    lock.write_text(index.add("tool", "original"))
    original = dict(index.files)
    index.add("tool", "changed")
    with pytest.raises(BuildError, match="DO NOT MATCH THE HASHES"):
        Toolchain()
    index.files = original
    assert (Toolchain().tools / "tool.py").read_text() == "original"


@pytest.mark.parametrize("login", ["", "user:mistaken@"])
def test_a_refusing_mirror_is_named_without_its_password(lock: Path, index: Index, monkeypatch: pytest.MonkeyPatch, login: str) -> None:
    monkeypatch.setenv("PIP_INDEX_URL", index.url.replace("user:p%40ss@", login))
    lock.write_text(index.add("tool"))
    with pytest.raises(BuildError, match=f"from {index.origin}/simple; check") as error:
        Toolchain()
    assert not re.search("EOFError|mistaken", str(error.value))


def test_time_zones_are_the_locked_ones_unless_the_project_requires_its_own(installed: Toolchain, index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PIP_INDEX_URL", index.url)
    monkeypatch.setattr(image, "prepare", lambda _, wanted: (Path(), [Path(one.name, one.version) for one in wanted]))
    index.add("tzdata")
    (zones,) = image.fetch(configured(installed))[1]
    assert (zones / f"tzdata-{toolchain.VERSIONS['tzdata']}.dist-info").is_dir()
    require(index, "tzdata")
    assert image.fetch(configured(installed))[1] == [Path("tzdata/1")]


def test_an_indirect_tool_must_be_locked(lock: Path, index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PIP_INDEX_URL", index.url)
    index.add("indirect")
    lock.write_text(index.add("tool", metadata="Requires-Dist: indirect\n"))
    with pytest.raises(BuildError, match=r"(?s)must have their versions pinned.*indirect"):
        Toolchain()


def test_a_second_project_resolves_without_the_index(installed: Toolchain, home: Path, index: Index, capsys: pytest.CaptureFixture[str]) -> None:
    write(home / ".pip/pip.conf", PIP_CONF.format(index.url))
    require(index, "library")
    tools = configured(installed)
    first = resolution.resolve(tools, home).packages
    index.stop()
    capsys.readouterr()
    assert resolution.resolve(tools, home).packages == first
    assert capsys.readouterr().err == ""
    assert resolution.resolve(tools, home / "project").packages == first
    assert "using the cached copy" in capsys.readouterr().err
    write(Path("requirements.txt"), "other")
    with pytest.raises(BuildError, match="cannot resolve"):
        resolution.resolve(tools, home)


def test_a_new_mirror_replaces_the_urls_of_the_old_one(installed: Toolchain, home: Path, index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    require(index, "library")
    for host in ("127.0.0.1", "localhost"):
        monkeypatch.setenv("PIP_INDEX_URL", index.url.replace("127.0.0.1", host))
        (package,) = resolution.resolve(configured(installed), home).packages
        assert host in package.entry["wheels"][0]["url"]


def test_a_source_package_needs_its_hash_and_gets_only_its_own_password(home: Path, index: Index) -> None:
    index.files["/a.tar.gz"] = b"source"
    url, digest, settings = f"{index.origin}/a.tar.gz", hashlib.sha256(b"source").hexdigest(), {"index-url": index.url}
    assert download(url, digest, settings) == b"source"
    for wrong, message in ((None, "lists no SHA-256"), ("0" * 64, "does not have the SHA-256")):
        with pytest.raises(BuildError, match=message):
            download(url, wrong, settings)
    with pytest.raises(BuildError, match="401"):
        download(url, digest, {"index-url": index.url.replace("127.0.0.1", "localhost")})
    write(home / ".netrc", "machine 127.0.0.1 login user password p@ss")
    assert download(url, digest, {}) == b"source"


def test_a_tool_keeps_its_own_setting_unless_a_variable_overrides_it() -> None:
    files = {"index-url": "pip"}, {"index-url": "uv"}
    found = mirror.combine({}, *files)
    assert (found.pip_env, found.uv_env) == ({"PIP_INDEX_URL": "pip"}, {})
    assert mirror.combine({"PIP_INDEX_URL": "new"}, *files).uv_env == {"UV_DEFAULT_INDEX": "new"}
    assert mirror.combine({"PIP_INDEX_URL": "new", "UV_INDEX_URL": "own"}, *files).uv_env == {}


def test_pips_files_are_read_as_pip_reads_them(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from pip._internal.commands import create_command

    generator = random.Random(1)
    for _ in range(30):
        for name in (".pip/pip.conf", ".config/pip/pip.conf", "named.conf"):
            sections = [generator.choice(["global", "install"]), "download"]
            write(home / name, "".join(f"[{one}]\n{generator.choice(['index-url =', 'INDEX_URL:'])} {name}%20{one}\n" for one in sections))
        monkeypatch.setenv("PIP_CONFIG_FILE", str(home / generator.choice(["named.conf", "missing"])))
        assert mirror.read_pip_files()["index-url"] == create_command("install").parse_args([])[0].index_url


@pytest.mark.parametrize(("name", "text"), [(".pip/pip.conf", "index-url"), ("uv.toml", "["), ("uv.toml", "index = 1")])
def test_invalid_settings_are_named(home: Path, name: str, text: str) -> None:
    write(home / name, text)
    with pytest.raises(BuildError, match=f"cannot read .*{name}"):
        mirror.find()
