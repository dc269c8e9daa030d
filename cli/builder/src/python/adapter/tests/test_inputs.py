import importlib
import os
import random
import secrets
import sys
import urllib.request
import uuid
from pathlib import Path
from unittest.mock import Mock

import pytest
from euston_guest import phase
from euston_guest.inputs import Inputs

NAMES = {"os": os, "random": random, "secrets": secrets, "uuid": uuid, "Path": Path, "request": urllib.request}
READS = ["os.getenv('KEY')", "'KEY' in os.environ", "os.getenvb(b'KEY')", "os.environ.pop('KEY', '')", "os.path.expandvars('$KEY')"]
LISTINGS = ["os.environ.copy()", "{**os.environ}", "list(os.environb)", "repr(os.environ)"]
DRAWS = ["secrets.token_hex()", "secrets.choice('ab')", "os.urandom(8)", "uuid.uuid4()", "random.random()", "random.Random().random()"]


def run(code: str, configured: tuple[str, ...] = ()) -> Inputs:
    inputs = Inputs(list(configured), ["/0/added"], has_placeholders=True)
    with inputs.watch():
        exec(code, dict(NAMES))
    return inputs


@pytest.mark.parametrize("code", READS)
def test_a_read_keeps_the_snapshot_until_the_variable_is_set(code: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(code, ("KEY",)).take_obstacles()
    inputs = run(code, ("OTHER",))
    monkeypatch.setenv("OTHER", "1")
    assert inputs.take_obstacles() == inputs.differences() == []
    monkeypatch.setenv("KEY", "")
    assert inputs.differences() == ["KEY"]


@pytest.mark.parametrize("code", [*LISTINGS, *DRAWS, "g = random.Random(); g.random(); g.seed()", "os.path.exists('/0/added/a')", "open(os.devnull, 'w').close()"])
def test_no_snapshot_keeps_the_result(code: str) -> None:
    assert run(code).take_obstacles()


@pytest.mark.parametrize("code", ["random.Random()", "random.Random(1).random()", "random.SystemRandom()", "request.getproxies()"])
def test_the_snapshot_stays(code: str) -> None:
    assert run(code).take_obstacles() == []


def test_a_file_that_appears_or_changes_is_a_difference(tmp_path: Path) -> None:
    path = tmp_path / "key"
    for text in ("first", "other"):
        inputs = run(f"path = Path({str(path)!r}); path.exists() and path.read_text()")
        assert inputs.differences() == []
        path.write_text(text)
        assert inputs.differences() == [str(path)]


def test_a_package_with_a_key_and_its_importers_are_not_preloaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # The real one needs the host's bindings.
    monkeypatch.setitem(sys.modules, "euston_guest.warmup", Mock())
    snapshot = importlib.import_module("euston_guest.handler.snapshot")
    modules = {"drawn": "import os; os.urandom(8)", "configured": "import os; os.getenv('KEY')", "importer": "import drawn", "harmless": ""}
    for name, code in modules.items():
        (tmp_path / f"{name}.py").write_text(code)
    monkeypatch.setattr(snapshot, "PACKAGES", tmp_path)
    monkeypatch.setattr(sys, "path", [str(snapshot.LIBRARY)])
    assert snapshot.load_packages(list(modules), Inputs(["KEY"], [], has_placeholders=False)) == {"preload": ["harmless"]}


def test_the_build_never_initialises_an_extension(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "seeded.so").touch()
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(phase, "is_build", True)
    monkeypatch.setattr(phase, "obstacles", [])
    with pytest.raises(phase.NeedsSandbox):
        run("import seeded")
    assert phase.obstacles == ["a package loads the native module seeded"]
