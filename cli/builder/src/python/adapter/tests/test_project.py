"""Installs the project itself, with the real uv."""

import copy
import json
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import Index
from euston_build import installation, manifest, mirror
from euston_build.system import BuildError
from euston_build.toolchain import Toolchain

PROJECT = "[project]\nname = 'shop'\nversion = '1.2'\n"
BUILD_SYSTEM = "[build-system]\nrequires = ['uv_build']\nbuild-backend = 'uv_build'\n"
HOOKED = "[build-system]\nrequires = ['compiler']\nbuild-backend = 'backend'\nbackend-path = ['.']\n"
BACKEND = """
import compiler, pathlib, zipfile
def build_editable(directory, *_, **__):
    pathlib.Path("texts.mo").write_text(pathlib.Path("texts.po").read_text() + compiler.VERSION)
    with zipfile.ZipFile(f"{directory}/shop-1.2-py3-none-any.whl", "w") as wheel:
        wheel.writestr("shop-1.2.dist-info/METADATA", "Metadata-Version: 2.1\\nName: shop\\nVersion: 1.2\\n")
        wheel.writestr("shop-1.2.dist-info/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        wheel.writestr("shop-1.2.dist-info/RECORD", "")
    return "shop-1.2-py3-none-any.whl"
"""


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


@pytest.fixture(scope="module")
def installed() -> Toolchain:
    return Toolchain()


@pytest.fixture
def tools(installed: Toolchain, index: Index, monkeypatch: pytest.MonkeyPatch) -> Toolchain:
    monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
    monkeypatch.setenv("EUSTON_PACKAGES", '{"install": "project"}')
    tools = copy.copy(installed)
    tools.mirror = mirror.find()
    return tools


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"pyproject.toml": PROJECT}, False),
        ({"pyproject.toml": PROJECT + BUILD_SYSTEM}, True),
        ({"pyproject.toml": PROJECT + "[tool.uv]\npackage = true"}, True),
        ({"pyproject.toml": PROJECT + BUILD_SYSTEM + "[tool.uv]\npackage = false"}, False),
        ({"pyproject.toml": BUILD_SYSTEM + "[tool.poetry]\nname = 'shop'"}, True),
        ({"pyproject.toml": BUILD_SYSTEM + "[tool.poetry]\nname = 'shop'\npackage-mode = false"}, False),
        ({"setup.py": ""}, True),
        ({"setup.py": "", "requirements.txt": "flask\n-e ./library\n"}, False),
        ({"setup.py": "", "requirements.txt": "-r more.txt", "more.txt": "flask\r\n-e .[web] # own\r\n"}, True),
    ],
)
def test_a_project_is_installed_if_its_tools_would_install_it(home: Path, files: dict[str, str], expected: bool) -> None:
    write(files)
    assert manifest.read().is_package == expected


@pytest.mark.parametrize("python", [">=3.13", "==3.12.*", "==3.10.4"])
def test_an_installation_has_the_metadata_and_no_path_of_this_machine(tools: Toolchain, home: Path, python: str, capsys: pytest.CaptureFixture[str]) -> None:
    write({"pyproject.toml": f"{PROJECT}requires-python = '{python}'\nscripts.shop = 'shop:main'\n{BUILD_SYSTEM}", "src/shop/__init__.py": "", "src/shop/views.py": ""})
    with pytest.raises(BuildError, match="--prepare"):
        installation.check_prepared()
    installation.prepare(tools)
    installation.check_prepared()
    installation.copy(home / "image")
    site = home / "image" / installation.GUEST_SITE
    code = f"import sys, importlib.metadata as m; sys.path[:0] = [{str(site)!r}]; d = m.distribution('shop'); print(d.version, *[e.value for e in d.entry_points])"
    assert subprocess.check_output([sys.executable, "-S", "-c", code], text=True, timeout=60) == "1.2 shop:main\n"
    assert [path.read_text().strip() for path in site.glob("*.pth")] == ["/0/src"]
    assert not [path for path in installation.files() if bytes(home) in path.read_bytes()]
    assert not (site / installation.PLUGINS).exists()

    capsys.readouterr()
    write({"src/shop/views.py": "edited"})
    installation.prepare(tools)
    assert capsys.readouterr().err == ""
    write({"pyproject.toml": f"{PROJECT}entry-points.themes.dark = 'shop'\n{BUILD_SYSTEM}"})
    installation.prepare(tools)
    assert (installation.SITE / installation.PLUGINS).exists()


def test_a_hook_runs_after_each_change_with_the_overridden_tools(tools: Toolchain, index: Index, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    for version in "12":
        index.add("compiler", f"VERSION = '{version}'", version=version)
    write({"pyproject.toml": PROJECT + HOOKED, "backend.py": BACKEND, "texts.po": "a"})

    def prepare() -> tuple[str, str]:
        installation.prepare(tools)
        return Path("texts.mo").read_text(), capsys.readouterr().err

    assert [prepare(), prepare()] == [("a2", "Installing shop\n"), ("a2", "")]
    write({"texts.po": "bb"})
    assert prepare()[0] == "bb2"
    Path("texts.mo").unlink()
    assert prepare()[0] == "bb2"
    monkeypatch.setenv("EUSTON_PACKAGES", json.dumps({"install": "project", "override": ["compiler[fast]<2"]}))
    assert prepare()[0] == "bb1"
    for choices in ({"install": "project", "omit": ["shop"]}, {}):
        write({"texts.po": "ccc"})
        monkeypatch.setenv("EUSTON_PACKAGES", json.dumps(choices))
        assert prepare() == ("bb1", "") and not installation.files()


def test_a_project_that_does_not_build_fails_unless_it_has_requirements(tools: Toolchain, capsys: pytest.CaptureFixture[str]) -> None:
    write({"pyproject.toml": PROJECT + BUILD_SYSTEM})
    with pytest.raises(BuildError, match=r'(?s)cannot install the project itself.*omit = \["shop"]'):
        installation.prepare(tools)
    write({"requirements.txt": ""})
    for _ in range(2):
        installation.prepare(tools)
        assert "warning: cannot install the project itself" in capsys.readouterr().err
