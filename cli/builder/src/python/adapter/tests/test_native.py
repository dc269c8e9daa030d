"""Recipes and WASI wheels, without compiling. tests/frameworks/python/native runs the compiled packages."""

import contextlib
import dataclasses
import random
import string
from pathlib import Path

import pytest
from conftest import Index
from euston_build import check, manifest, packages, requirements, resolution, wasm
from euston_build.native import conda, recipes, steps, wheels
from euston_build.system import BuildError
from euston_build.toolchain import Toolchain
from test_toolchain import configured, installed, write  # noqa: F401

LIBRARY = "\0asm\x01\0\0\0\0\x0f\x08dylink.0"


@pytest.fixture
def tools(installed: Toolchain, index: Index, monkeypatch: pytest.MonkeyPatch) -> Toolchain:  # noqa: F811
    monkeypatch.setenv("PIP_INDEX_URL", index.url)
    monkeypatch.delenv("EUSTON_WHEELS", raising=False)
    return configured(installed)


def supply(name: str, version: str = "1", content: str = LIBRARY, tag: str = wheels.TAG) -> Path:
    root = Path("..", name)
    write(root / name / "_fast.abi3.so", content)
    write(Path("../METADATA"), f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
    Path("wheels").mkdir(exist_ok=True)
    wheels.write(name, version, root, {"METADATA": Path("../METADATA")}, Path("wheels"))
    return Path(f"wheels/{name}-{version}-{wheels.TAG}.whl").rename(f"wheels/{name}-{version}-{tag}.whl")


def resolve(tools: Toolchain, text: str) -> list[requirements.Package]:
    write(Path("requirements.txt"), text)
    return resolution.resolve(tools, requirements.STATE).packages


@pytest.mark.parametrize("requirement", ["bcrypt", f"./wheels/bcrypt-3.0-{wheels.TAG}.whl"])
def test_a_supplied_wheel_is_installed_and_its_content_identifies_it(tools: Toolchain, home: Path, requirement: str) -> None:
    supply("bcrypt", "3.0")
    [package] = resolve(tools, requirement)
    packages.fetch_all(tools, [(package, home / "site")], requirements.STATE)
    assert (home / f"site/bcrypt/_fast{wheels.SUFFIX}").read_text() == LIBRARY
    before = packages.cache_entry(package, requirements.STATE)
    supply("bcrypt", "3.0", "\x7fELF")
    assert packages.cache_entry(package, requirements.STATE) != before
    with pytest.raises(BuildError, match="not a shared library for WebAssembly"):
        packages.fetch_all(tools, [(package, home / "other")], requirements.STATE)


def test_the_check_finds_native_code_behind_an_included_file_and_an_extra(tools: Toolchain, index: Index) -> None:
    index.add("tokens", metadata='Provides-Extra: fast\nRequires-Dist: machine; extra == "fast"\n')
    supply("machine", content="\x7fELF", tag="cp39-abi3-manylinux_2_17_x86_64")
    write(Path("requirements.txt"), "-r base.txt")
    write(Path("base.txt"), "tokens")
    check.report(tools)
    write(Path("base.txt"), "tokens[fast]")
    with pytest.raises(BuildError, match="cannot run: machine 1"):
        check.report(tools)


def test_a_release_that_is_too_old_is_raised_with_a_warning(tools: Toolchain, index: Index, capsys: pytest.CaptureFixture[str]) -> None:
    index.add("asyncpg")
    supply("asyncpg", "0.26.0", tag="cp39-abi3-manylinux_2_17_x86_64")
    supply("asyncpg", "0.31.0")
    assert [package.version for package in resolve(tools, "asyncpg==0.26.0")] == ["0.31.0"]
    assert "warning: asyncpg 0.26.0" in capsys.readouterr().err


def test_only_a_wheel_for_the_guest_fits() -> None:
    for tag in (wheels.TAG, "cp39-abi3-wasi_wasm32"):
        assert wheels.fits(f"A_b-1.0-{tag}.whl", "a-b", "1") and not wheels.fits(f"a_b-2-{tag}.whl", "a-b", "1")
    for tag in ("cp313-cp313-wasi_0_0_0_wasm32", "cp315-abi3-wasi_0_0_0_wasm32", "cp314-cp314-pyodide_2026_0_wasm32", "py3-none-any", ""):
        assert not wheels.fits(f"a-1-{tag}.whl", "a", "1")


def test_a_damaged_wheel_is_refused_or_keeps_its_content(home: Path) -> None:
    content, generator = supply("fast").read_bytes(), random.Random(1)
    for attempt in range(200):
        damaged = bytearray(content)
        damaged[generator.randrange(len(content))] = generator.randrange(256)
        with contextlib.suppress(BuildError):
            wheels.install("fast.whl", bytes(damaged), home / str(attempt))
            assert (home / f"{attempt}/fast/_fast{wheels.SUFFIX}").read_text() == LIBRARY


def test_only_an_unconditional_import_of_pkg_resources_needs_setuptools(tmp_path: Path) -> None:
    for code, expected in (("import os\nimport pkg_resources as p", True), ("try:\n    import pkg_resources", False)):
        write(tmp_path / "old/__init__.py", code)
        assert packages.imports_pkg_resources(tmp_path) == expected


def test_a_member_of_a_workspace_uses_its_lock(tmp_path: Path) -> None:
    write(tmp_path / "uv.lock", "")
    write(tmp_path / "pyproject.toml", "tool.uv.workspace.members = ['apps/*']")
    assert [manifest.uv_lock(tmp_path / name).is_file() for name in ("apps/shop", "other")] == [True, False]


@pytest.mark.parametrize("recipe", recipes.for_packages(), ids=lambda recipe: recipe.name)
def test_a_recipe_lists_what_it_uses_and_its_flags_identify_it(recipe: recipes.Recipe) -> None:
    texts = [*recipe.env.values(), *sum(recipe.commands, []), *(flag for unit in recipe.units for flag in unit.flags)]
    names = {name for text in texts for _, name, _, _ in string.Formatter().parse(text) if name}
    assert names <= {"cc", "ar", "python", "jobs", "version", "support", "headers", *recipe.libraries}
    assert {inner for name in recipe.libraries for inner in recipes.load("libraries", name).libraries} <= set(recipe.libraries)
    assert recipes.identify(recipe) != recipes.identify(dataclasses.replace(recipe, env={"A": "b"}))


def test_missing_programs_and_an_unexpected_source_are_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(conda, "host", lambda: "linux-x86_64-glibc")
    monkeypatch.setenv("EUSTON_HOST_TOOLS", "0")
    assert set(map(steps.missing_tools, recipes.for_packages())) <= {"", "sh"}
    monkeypatch.setenv("EUSTON_HOST_TOOLS", "yes")
    with pytest.raises(BuildError, match="must be 0 or 1"):
        conda.locked("rust")
    monkeypatch.setenv("EUSTON_HOST_TOOLS", "1")
    assert steps.missing_tools(recipes.load("packages", "psycopg2")).startswith("make, perl, Rust")
    monkeypatch.delenv("EUSTON_HOST_TOOLS")
    monkeypatch.setattr(conda, "host", lambda: "darwin-arm64-")
    assert steps.missing_tools(recipes.load("packages", "bcrypt")).startswith("Rust")
    assert not steps.missing_tools(recipes.load("packages", "asyncpg"))
    write(tmp_path / "a.c", "new")
    with pytest.raises(BuildError, match="differs from what the recipe expects"):
        steps.edit(tmp_path, "a.c", "old", "")


def test_a_tool_with_another_hash_is_not_installed(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(conda, "host", lambda: "linux-x86_64-glibc")
    monkeypatch.delenv("EUSTON_HOST_TOOLS", raising=False)
    monkeypatch.setenv("EUSTON_CACHE", str(home / "cache"))
    monkeypatch.setenv("EUSTON_CONDA_CHANNEL", (home / "channel").as_uri())
    write(home / "channel" / next(iter(conda.locked("make"))), "other")
    with pytest.raises(BuildError, match="does not have the SHA-256 that its lock lists"):
        conda.program("make")
    assert not list(home.glob("cache/python/make*"))


def test_the_worlds_of_two_versions_of_the_crate_wasi_get_different_names():
    def world(version):
        data = (11, wasm.RUST_WORLD)
        module = wasm.join([(wasm.CUSTOM, wasm.blob(b"component-type:a") + version + wasm.blob(wasm.RUST_WORLD)), data])
        result = wasm.separate_worlds(module)
        assert len(result) == len(module) and wasm.split(result)[1] == data
        return wasm.split(result)[0][1][-len(wasm.RUST_WORLD) :]

    assert world(b"0.2.2") == world(b"0.2.2") != world(b"0.2.4")
