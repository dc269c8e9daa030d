"""Packages without a recipe, without compiling. tests/frameworks/python/native runs the compiled packages."""

import contextlib
import json
import random
from pathlib import Path

import pytest
import tomli
from conftest import Index, source_package
from euston_build import check, packages
from euston_build.native import driver, maturin, origin, recipes, rust, sources
from euston_build.requirements import STATE
from euston_build.system import BuildError
from euston_build.toolchain import Toolchain
from test_native import resolve, tools  # noqa: F401
from test_toolchain import installed, write  # noqa: F401

MESON = "build-system.build-backend = 'mesonpy'"


def test_a_package_is_compiled_only_if_it_is_named_or_trusted(tools: Toolchain, index: Index, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    for name in ("fast", "regex"):
        index.add(name, native=True, pyproject="")
    fast, regex = resolve(tools, "fast\nregex")
    monkeypatch.setenv("EUSTON_PACKAGES", json.dumps({"compile": ["other"]}))
    assert origin.find(regex, STATE).recipe is recipes.DERIVED
    with pytest.raises(BuildError, match=r'runs that code on this machine, .*: compile = \["other", "fast"]'):
        packages.fetch_all(tools, [(fast, home / "site")], STATE)
    unnamed = packages.cache_entry(fast, STATE)
    monkeypatch.setenv("EUSTON_PACKAGES", json.dumps({"compile": ["Fast"]}))
    assert origin.find(fast, STATE).recipe is recipes.DERIVED and packages.cache_entry(fast, STATE) != unnamed


def test_the_check_proposes_what_may_compile_and_names_the_rest(tools: Toolchain, index: Index, capsys: pytest.CaptureFixture[str]) -> None:  # noqa: F811
    for name, pyproject in {"fast": "", "arrays": MESON, "closed": None, "grpcio": ""}.items():
        index.add(name, native=True, pyproject=pyproject)
    write(Path("requirements.txt"), "fast")
    check.report(tools)
    assert capsys.readouterr().out == "fast\ncompile fast\n"
    write(Path("requirements.txt"), "fast\narrays\nclosed\ngrpcio")
    with pytest.raises(BuildError, match=r"(?s)run: arrays 1, closed 1, grpcio 1\n.*arrays .* Meson.*closed .* no source.*grpcio .* threads"):
        check.report(tools)
    assert capsys.readouterr().out.endswith("grpcio\ncompile fast\n")


def test_an_accelerator_is_left_out_unless_the_project_asks_for_it(tools: Toolchain, index: Index, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    for name, metadata in {"aiohttp": "Requires-Dist: brotli\nRequires-Dist: aiodns\n", "aiodns": "Requires-Dist: pycares\n", "pycares": "", "redis": ""}.items():
        index.add(name, metadata=metadata)
    for name in ("brotli", "hiredis"):
        index.add(name, version="2", native=True, pyproject="")

    def names(text: str) -> str:
        return " ".join(package.name for package in resolve(tools, text))

    assert names("aiohttp\nredis\nhiredis") == "aiohttp redis"
    assert names("aiohttp\nbrotli\nhiredis") == "aiohttp brotli hiredis"
    monkeypatch.setenv("EUSTON_PACKAGES", json.dumps({"compile": ["brotli"]}))
    assert names("aiohttp") == "aiohttp brotli"


def test_a_name_without_effect_causes_a_warning(tools: Toolchain, index: Index, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:  # noqa: F811
    index.add("uvloop")
    monkeypatch.setenv("EUSTON_PACKAGES", json.dumps({"compile": ["uvloop", "typo"]}))
    resolve(tools, "uvloop")
    assert "names typo, uvloop, which the image does not get" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("settings", "files", "module", "written"),
    [
        ({}, [], "own.own", "own/__init__.py"),
        ({"module-name": "other"}, [], "other.other", "other/__init__.py"),
        ({}, ["own/a.py", "own/old.so", "tests/b.py"], "own.own", "own/a.py"),
        ({"module-name": "own._core"}, ["src/own/__init__.py", "src/lib.rs"], "own._core", "own/__init__.py"),
        ({"python-source": "py", "python-packages": ["more"]}, ["py/own/a.py", "py/more/b.py"], "own.own", "more/b.py own/a.py"),
    ],
)
def test_the_layouts_of_maturin(tmp_path: Path, settings: dict[str, object], files: list[str], module: str, written: str) -> None:
    source, root = tmp_path / "source", tmp_path / "root"
    for name in files:
        write(source / name, "")
    write(source / "Cargo.toml", "package.name = 'own-py'\nlib.name = 'own'")
    assert maturin.lay_out({"project": {"name": "own-py"}, "tool": {"maturin": settings}}, source, root).module == module
    assert " ".join(sorted(str(path.relative_to(root)) for path in root.rglob("*.*"))) == written


def test_other_bindings_are_refused(tmp_path: Path) -> None:
    with pytest.raises(BuildError, match="'bin', and only PyO3"):
        maturin.lay_out({"tool": {"maturin": {"bindings": "bin"}}}, tmp_path, tmp_path)


@pytest.mark.parametrize(("pyo3", "libc", "expected"), [("0.30.1", "0.2.177", "0.2.189"), ("0.29.0", "0.2.177", "0.2.177"), ("0.30.1", "0.2.200", "0.2.200")])
def test_a_lock_changes_only_if_its_libc_is_too_old_for_its_pyo3(pyo3: str, libc: str, expected: str) -> None:
    lock = "".join(f'[[package]]\nname = "{name}"\nversion = "{version}"\nsource = "a"\nchecksum = "0"\n' for name, version in (("libc", libc), ("pyo3-ffi", pyo3)))
    first, second = tomli.loads(rust.raise_libc(lock))["package"]
    assert (first["version"], first["checksum"] == "0", second["version"]) == (expected, libc == expected, pyo3)


def test_the_compiler_gets_no_option_for_the_build_machine(home: Path) -> None:
    kept = [["-I", "src"], ["-isystem", str(home / "tools")], ["-D", "A=-lb"], ["-U", "B"], ["-std=c11"], ["-fno-strict-aliasing"]]
    dropped = [["-I", "/usr/include"], ["-I", "../.."], ["-L", "/usr/lib"], ["-arch", "arm64"], ["-msse4.2"], ["-Werror"], ["-Wl,-O1"], ["-l", "m"], ["-g"]]
    generator = random.Random(1)
    for _ in range(200):
        options = generator.choices([*kept, *dropped], k=8)
        words = [word for option in options for word in (["".join(option)] if generator.random() < 0.5 else option)]
        flags = [word for option in options if option in kept for word in option]
        assert driver.parse([*words, "a.c", "-o", "a.o"], home) == driver.Call(flags, [Path("a.c")], Path("a.o"))


def test_a_library_of_the_build_machine_is_refused_by_name(home: Path) -> None:
    write(home / "lib/libmysql.a", "")
    with pytest.raises(BuildError, match="needs the library mysql"):
        driver.carry_out(["-shared", "a.o", "-L../lib", "-lmysql", "-o", "a.so"], home / "project", "")


def test_a_damaged_source_package_is_refused_or_read() -> None:
    content, generator = source_package("a", "1", MESON), random.Random(1)
    assert sources.pyproject(content) == tomli.loads(MESON)
    for _ in range(300):
        damaged = bytearray(content)
        damaged[generator.randrange(len(content))] = generator.randrange(256)
        with contextlib.suppress(BuildError):
            assert isinstance(sources.pyproject(bytes(damaged)), dict)
