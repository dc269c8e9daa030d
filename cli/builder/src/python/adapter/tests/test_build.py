import json
import random
import subprocess
import sys
from pathlib import Path

import pytest
from euston_build import listing, packages, poetry, requirements
from euston_build.project import Entry, parse_entry, with_included
from euston_build.system import ADAPTER, BuildError


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.mark.parametrize(
    ("files", "entry", "module", "root"),
    [
        ({"app.py": ""}, "./app.py", "app", "."),
        ({"src/app.py": "import helpers"}, "src/app.py:app", "app", "src"),
        ({"app/main.py": "from app.models import User"}, "app/main.py", "app.main", "."),
        ({"app/main.py": "from app import models"}, "app/main.py", "app.main", "."),
        ({"app/app.py": "from app import models"}, "app/app.py", "app", "app"),
        ({"app/main.py": "from .models import User"}, "app/main.py", "app.main", "."),
        ({"a/b/main.py": "from ..models import User"}, "a/b/main.py", "a.b.main", "."),
        ({"src/shop/__init__.py": "", "src/shop/wsgi.py": ""}, "src/shop/wsgi.py", "shop.wsgi", "src"),
        ({"blog/__init__.py": ""}, "blog/__init__.py:create_app()", "blog", "."),
        ({"site/site/__init__.py": "", "site/site/wsgi.py": "import site.urls"}, "site/site/wsgi.py", "site.wsgi", "site"),
    ],
)
def test_an_entry_is_imported_under_the_name_that_its_imports_expect(tmp_path, files, entry, module, root):
    write(tmp_path, files)
    directory = str(Path(entry.partition(":")[0]).parent)
    assert parse_entry(entry, tmp_path) == Entry(module, entry.partition(":")[2], root, directory)


@pytest.mark.parametrize("entry", ["app:app", "missing.py", "../app.py", "/app.py", ""])
def test_a_bad_entry_fails_before_anything_is_installed(tmp_path, entry):
    write(tmp_path, {"app.py": "", "project/app.py": ""})
    command = [sys.executable, ADAPTER / "build.py", entry]
    result = subprocess.run(command, cwd=tmp_path / "project", env={"EUSTON_CACHE": str(tmp_path / "cache")}, capture_output=True, text=True, timeout=60)
    assert result.returncode == 1 and result.stderr.startswith("error: the entry")
    assert not (tmp_path / "cache").exists()


def test_the_image_has_exactly_the_listed_files(home):
    write(Path(), {"app.py": "code", "a/.hidden": "", "a/other.py": ""})
    Path("link").symlink_to("app.py")
    write(Path(), {listing.FILE: json.dumps({"files": ["a/.hidden", "link"], "directories": ["a", "a/empty"]})})
    listing.copy(listing.read(), home / "image")
    assert sorted(str(path.relative_to(home / "image")) for path in (home / "image").rglob("*")) == ["a", "a/.hidden", "a/empty", "link"]
    assert not (home / "image/link").is_symlink() and (home / "image/link").read_text() == "code"


@pytest.mark.parametrize("text", [None, "", "[]", '{"files": []}', '{"files": "ab", "directories": []}', '{"files": ["../a"], "directories": []}'])
def test_a_build_needs_a_valid_list_of_files(home, text):
    write(Path(), {} if text is None else {listing.FILE: text})
    with pytest.raises(BuildError, match="files.json is missing" if text is None else "cannot read .euston/files.json"):
        listing.read()


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("^1.2.3", "x>=1.2.3,<2"),
        ("^0.2.3", "x>=0.2.3,<0.3"),
        ("^0.0", "x>=0.0,<0.1"),
        ("~1.2.3", "x>=1.2.3,<1.3"),
        ("~1", "x>=1,<2"),
        ("~=1.2", "x~=1.2"),
        ("1.2.*", "x==1.2.*"),
        ("*", "x"),
        (">= 1.2 <2", "x>=1.2,<2"),
        ([{"version": "1", "python": "<3.10"}, {"version": "^2", "python": "^3.10"}], "x>=2,<3"),
        ([{"git": "https://git.example/x", "python": "~2.7 || ~3.9"}, {"version": "2", "python": "3.13 || 3.14"}], "x==2"),
        ([{"version": "1", "platform": "darwin"}, {"version": "2", "platform": "!=darwin", "markers": "os_name == 'posix'"}], "x==2; os_name == 'posix'"),
        ({"version": ">=1, <3", "extras": ["a"]}, "x[a]>=1,<3"),
    ],
)
def test_poetry_constraints_keep_their_meaning(value, expected):
    assert poetry.requirements({"python": "^3.9", "x": value, "y": {"version": "1", "optional": True}}) == [expected]


def test_a_poetry_constraint_on_python_is_understood_or_refused():
    generator = random.Random(1)
    for _ in range(3000):
        text = "".join(generator.choices([*"^~<>=!*|, .a", "3", "3.14", "==="], k=generator.randint(0, 5)))
        try:
            assert poetry.requirements({"x": [{"version": "1", "python": text}]}) in ([], ["x==1"])
        except BuildError as error:
            assert repr(text) in str(error)


def test_markers_are_evaluated_for_wasi():
    markers = {"a": "sys_platform != 'wasi'", "b": "platform_machine == 'x86_64'", "c": "python_version >= '3.14'", "d": "sys_platform != 'emscripten'"}
    lock = {"packages": [{"name": name, "marker": marker} for name, marker in markers.items()]}
    assert list(requirements.select(lock)) == ["c", "d"]


def test_included_requirements_are_inputs_of_the_resolution(tmp_path):
    write(tmp_path, {"more/base.txt": "-r ../requirements.txt\n--constraint=pins.txt", "more/pins.txt": ""})
    (tmp_path / "requirements.txt").write_text("# Packages\n-r more/base.txt\n", encoding="utf-16")
    assert [path.name for path in with_included(tmp_path / "requirements.txt", set())] == ["requirements.txt", "base.txt", "pins.txt"]


@pytest.mark.parametrize(
    ("name", "files", "works"),
    [
        ("plain", ["p/__init__.py"], True),
        ("pyyaml", ["yaml/_yaml.cpython-314-x86_64-linux-gnu.so"], True),
        ("other", ["p/_speedups.abi3.so"], True),
        ("compiled", ["p/core.py", "p/core.cpython-314-x86_64-linux-gnu.so", "1a2b__mypyc.cpython-314-x86_64-linux-gnu.so"], True),
        ("native", ["p/__init__.py", "p/_core.abi3.so"], False),
        ("bundled", ["p.libs/libz.so.1.3"], False),
    ],
)
def test_a_package_works_if_its_native_code_is_optional(tmp_path, name, files, works):
    write(tmp_path, dict.fromkeys(files, ""))
    assert packages.reduce(requirements.Package(name, "1", {}), tmp_path) == works
    assert not list(tmp_path.rglob("*.so*"))


def test_native_packages_fail_the_build_by_name(tmp_path, monkeypatch):
    monkeypatch.setattr(packages, "fetch", lambda _toolchain, _package, target, _state: write(target, {"p/_core.so": ""}))
    targets = [(requirements.Package(name, "2.0", {}), tmp_path / name) for name in ("scipy", "markupsafe", "pyzmq")]
    with pytest.raises(BuildError, match=r"cannot run: scipy 2\.0, pyzmq 2\.0\n"):
        packages.fetch_all(None, targets, tmp_path)
