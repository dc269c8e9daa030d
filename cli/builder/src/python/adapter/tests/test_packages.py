"""Which packages a project gets, with the real uv and an index on loopback."""

import copy
import json
import random
import re
from pathlib import Path

import pytest
from conftest import Index
from euston_build import check, graph, mirror, packages, resolution
from euston_build.native import wheels
from euston_build.requirements import MARKERS, STATE, location
from euston_build.system import BuildError
from euston_build.toolchain import Toolchain

SETTING = 'install = "project"'
POETRY = "[tool.poetry]\nname = 'shop'\n[tool.poetry.dependencies]\nqueue = '*'\n"
POETRY_LOCK = "[[package]]\nname = 'queue'\nversion = '1'\n[[package]]\nname = 'Wire'\nversion = '1'\n"


class Project:
    def __init__(self, tools: Toolchain, index: Index, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        self.tools, self.index, self.monkeypatch, self.capsys = tools, index, monkeypatch, capsys
        self.said = ""

    def declare(self, *dependencies: str, more: str = "") -> None:
        Path("pyproject.toml").write_text(f"[project]\nname = 'shop'\nversion = '1'\nrequires-python = '>=3.9'\ndependencies = {json.dumps(dependencies)}\n{more}")

    def lock(self) -> None:
        result = self.tools.uv_once(["lock"])
        assert result.returncode == 0, result.stderr

    def require(self, kind: str) -> None:
        """Requires version 1 of queue and of its dependency, and then publishes newer ones."""
        self.index.add("queue", metadata="Requires-Dist: wire<2\n")
        self.index.add("wire")
        if kind == "uv.lock":
            self.declare("queue")
            self.lock()
        elif kind == "poetry.lock":
            Path("pyproject.toml").write_text(POETRY)
            Path(kind).write_text(POETRY_LOCK)
        else:
            Path(kind).write_text("queue==1\n")
        self.index.add("queue", metadata="Requires-Dist: wire>=2\n", version="2")
        self.index.add("wire", version="2")

    def resolve(self, install: str = "project", **choices: list[str]) -> str:
        self.monkeypatch.setenv("EUSTON_PACKAGES", json.dumps({"install": install, **choices}))
        try:
            self.packages = resolution.resolve(self.tools, STATE).packages
        finally:
            self.said = self.capsys.readouterr().err
        return " ".join(sorted(f"{one.name}{one.version}" for one in self.packages if one.name != "shop"))


@pytest.fixture(scope="module")
def installed() -> Toolchain:
    return Toolchain()


@pytest.fixture
def project(installed: Toolchain, index: Index, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Project:
    monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
    tools = copy.copy(installed)
    tools.mirror = mirror.find()
    return Project(tools, index, monkeypatch, capsys)


@pytest.mark.parametrize("lock", ["uv.lock", "poetry.lock"])
def test_a_lock_wins_over_requirements_only_with_the_setting(project: Project, lock: str) -> None:
    project.require(lock)
    Path("requirements.txt").write_text("queue==1")
    assert project.resolve("dependencies") == "queue1 wire1" and "warning" not in project.said
    Path("requirements.txt").write_text("queue==2")
    assert project.resolve("dependencies") == "queue2 wire2"
    assert f"not those of {lock}, which has queue 1, wire 1" in project.said and SETTING in project.said
    assert project.resolve() == "queue1 wire1" and "warning" not in project.said


def test_an_empty_lock_does_not_hide_the_requirements(project: Project) -> None:
    project.declare()
    project.lock()
    project.require("requirements.txt")
    assert project.resolve() == "queue1 wire1"


def test_the_packages_are_those_of_uv_sync(project: Project, home: Path) -> None:
    for name in ("tool", "extra", "served", "windows"):
        project.index.add(name)
    project.index.add("plugin", metadata="Requires-Dist: shop\n")
    more = "optional-dependencies.more = ['extra']\n[dependency-groups]\ndev = ['tool']\nserve = ['served']\n[tool.uv]\ndefault-groups = 'all'\n"
    project.declare("plugin", "windows; os_name == 'nt'", more=more)
    project.lock()
    project.monkeypatch.setenv("UV_PROJECT_ENVIRONMENT", str(home / "venv"))
    assert project.tools.uv_once(["sync", "--frozen", "--no-dev"]).returncode == 0
    synced = " ".join(sorted(path.stem.replace("-", "") for path in home.glob("venv/lib/*/site-packages/*.dist-info")))
    assert project.resolve() == synced == "plugin1 served1"


@pytest.mark.parametrize(
    ("locked", "declared", "unmet"),
    [
        ([], ["queue"], "queue"),
        (["queue"], ["queue", "Wire"], "Wire"),
        (["queue"], ["queue[fast]"], "queue[fast]"),
        (["queue"], ["queue>=2"], "queue>=2"),
        (["queue; os_name == 'nt'"], ["queue"], "queue"),
        (["queue"], ["queue", "speed"], "speed"),
        (["queue"], ["Queue>=1", "wire; os_name == 'nt'", "gunicorn"], ""),
    ],
)
def test_a_lock_that_lacks_a_requirement_is_refused(project: Project, locked: list[str], declared: list[str], unmet: str) -> None:
    project.index.add("queue", metadata="Requires-Dist: wire\nProvides-Extra: fast\nRequires-Dist: speed; extra == 'fast'\n")
    for name in ("wire", "speed", "gunicorn"):
        project.index.add(name)
    more = "optional-dependencies.more = ['speed']" if locked else ""
    project.declare(*locked, more=more)
    project.lock()
    project.index.add("queue", version="2")
    project.declare(*declared, more=more)
    if unmet:
        with pytest.raises(BuildError, match=re.escape(f"lacks {unmet}; run `uv lock`")):
            project.resolve()
        project.lock()
    assert "queue" in project.resolve() and "warning" not in project.said


def test_a_stale_lock_causes_only_a_warning_without_the_setting(project: Project) -> None:
    project.require("uv.lock")
    project.index.add("late")
    project.declare("queue", "late")
    assert project.resolve("dependencies") == "late1 queue1 wire1"
    assert "warning: uv.lock is older than pyproject.toml, and lacks late; run `uv lock`" in project.said


def test_a_lock_must_cover_default_groups_and_the_workspace(project: Project) -> None:
    def declare(*added: str) -> None:
        groups = f"[dependency-groups]\ndev = {list(added[:1])}\nbase = {list(added[1:2])}\nWeb_App = [{{include-group = 'base'}}]\n"
        project.declare("lib[Fast]>=9", more=f"{groups}[tool.uv]\ndefault-groups = ['Web_App']\nworkspace.members = ['lib']\nsources.lib.workspace = true")
        Path("lib/pyproject.toml").write_text(f"[project]\nname = 'lib'\nversion = '1'\ndependencies = {list(added[2:3])}\noptional-dependencies.fast = {list(added[3:])}")

    names = ["tool", "served", "wire", "speed"]
    for name in names:
        project.index.add(name)
    Path("lib").mkdir()
    declare()
    project.lock()
    declare(*names)
    with pytest.raises(BuildError, match=re.escape("lacks served, wire (for lib), speed (for lib);")):
        project.resolve()
    project.lock()
    assert project.resolve().endswith("served1 speed1 wire1")


def test_a_lock_must_cover_the_file_of_dynamic_dependencies(project: Project) -> None:
    project.require("uv.lock")
    dynamic = "dynamic = ['dependencies']\n[tool.setuptools.dynamic]\ndependencies.file = 'base.in'"
    Path("pyproject.toml").write_text(f"[project]\nname = 'shop'\nversion = '1'\n{dynamic}")
    Path("base.in").write_text("# Packages\nqueue\nlate # new\n")
    with pytest.raises(BuildError, match="lacks late;"):
        project.resolve()


@pytest.mark.parametrize("install", ["project", "dependencies"])
@pytest.mark.parametrize(("python", "newer"), [("^3.9", ">=3.11"), (">=3.9,<3.13", ">=3.11,<3.13")])
def test_poetry_chooses_among_constraints_by_the_version_of_python(project: Project, install: str, python: str, newer: str) -> None:
    for name, version in (("queue", "1"), ("queue", "2"), ("queue", "2.1"), ("backport", "1")):
        project.index.add(name, version=version)
    constraints = f"[{{version = '^1', python = '<3.11'}}, {{version = '^2', python = '{newer}'}}]"
    Path("pyproject.toml").write_text(POETRY.replace("'*'", constraints) + f"python = '{python}'\nbackport = {{version = '1', python = '<3.11'}}")
    Path("poetry.lock").write_text("".join(f"[[package]]\nname = 'queue'\nversion = '{version}'\n" for version in "12"))
    assert project.resolve(install) == ("queue2" if install == "project" else "backport1 queue2")


@pytest.mark.parametrize("is_locked", [False, True])
def test_the_build_names_what_requires_an_omitted_package(project: Project, is_locked: bool) -> None:
    project.index.add("wire")
    for name in ("queue", "mail", "jobs"):
        project.index.add(name, metadata="Requires-Dist: wire\n")
    project.declare("queue", "mail", "jobs")
    if is_locked:
        project.lock()
    assert project.resolve(omit=["wire", "jobs"]) == "mail1 queue1" and "warning" not in project.said
    assert "Omitting wire, which is required by mail, queue\n" in project.said
    assert f"Omitting jobs, which is required by {'shop' if is_locked else 'pyproject.toml'}\n" in project.said


def test_a_package_may_require_a_project_without_a_lock(project: Project) -> None:
    project.index.add("plugin", metadata="Requires-Dist: shop>=1\n")
    project.declare("plugin", more="[tool.uv]\npackage = true")
    with pytest.raises(BuildError, match="cannot resolve"):
        project.resolve("dependencies")
    assert "the project is not installed" in project.said and SETTING in project.said
    assert project.resolve() == "plugin1"


@pytest.mark.parametrize("more", ["[tool.uv]\nenvironments = [\"sys_platform == 'linux'\"]", "old"])
def test_a_lock_for_another_system_or_python_keeps_its_versions(project: Project, more: str) -> None:
    project.index.add("queue", metadata="Requires-Dist: shim; python_version >= '3.14'\n")
    project.index.add("shim")
    project.declare("queue", more="" if more == "old" else more)
    if more == "old":
        Path("pyproject.toml").write_text(Path("pyproject.toml").read_text().replace(">=3.9", ">=3.9,<3.14"))
    project.lock()
    project.index.add("queue", version="2")
    assert project.resolve() == "queue1 shim1"


@pytest.mark.parametrize("other", ["python_version >= '3.15'", "sys_platform == 'win32'", "platform_python_implementation == 'PyPy'"])
@pytest.mark.parametrize("kind", ["requirements.txt", "pyproject.toml", "poetry.lock"])
def test_a_conflict_on_another_system_or_python_does_not_matter(project: Project, kind: str, other: str) -> None:
    project.require("poetry.lock" if kind == "poetry.lock" else "requirements.txt")
    project.index.add("queue", metadata=f"Requires-Dist: wire\nRequires-Dist: wire>=2; {other}\nRequires-Dist: gunicorn\n")
    if kind == "pyproject.toml":
        Path("requirements.txt").unlink()
        project.declare("queue==1", "wire==1")
    elif kind == "requirements.txt":
        Path(kind).write_text("queue==1\nwire==1\n")
    assert project.resolve() == "queue1 wire1"
    assert "tools: gunicorn" in project.said and "warning" not in project.said


def test_groups_and_local_and_native_wheels_are_found_despite_such_a_conflict(project: Project) -> None:
    project.index.add("queue", metadata="Requires-Dist: wire>=2; sys_platform == 'win32'\n", native=True)
    project.index.add("wire")
    project.declare("queue", more="[dependency-groups]\nserve = ['wire==1']")
    assert project.resolve(extras=["serve"]) == "queue1 wire1"
    Path("pyproject.toml").unlink()
    wheel = Path("wire-1-py3-none-any.whl")
    wheel.write_bytes(project.index.files[f"/{wheel}"])
    Path("requirements.txt").write_text(f"queue\n./{wheel}\n")
    assert project.resolve() == "queue1 wire1"
    assert location(next(one.entry["archive"] for one in project.packages if one.name == "wire"), STATE) == wheel.resolve().as_uri()


def test_a_conflict_in_the_sandbox_fails(project: Project) -> None:
    project.require("requirements.txt")
    Path("requirements.txt").write_text("queue==2\nwire==1\n")
    with pytest.raises(BuildError, match="depends on wire>=2"):
        project.resolve()


def test_a_project_with_settings_for_uv_keeps_them_and_can_limit_the_environments(project: Project) -> None:
    project.require("requirements.txt")
    Path("requirements.txt").unlink()
    project.index.add("queue", metadata="Requires-Dist: wire\nRequires-Dist: wire>=2; python_version >= '3.15'\n")
    settings = "[tool.uv]\nconstraint-dependencies = ['wire<2']\n"
    project.declare("queue==1", more=settings)
    with pytest.raises(BuildError) as error:
        project.resolve()
    project.declare("queue==1", more=settings + re.findall("environments = .*", str(error.value))[0])
    assert project.resolve() == "queue1 wire1"


@pytest.mark.parametrize("install", ["project", "dependencies"])
@pytest.mark.parametrize("kind", ["uv.lock", "poetry.lock", "requirements.txt"])
def test_a_package_can_be_omitted_or_overridden(project: Project, kind: str, install: str) -> None:
    project.require(kind)
    assert project.resolve(install, omit=["Wire"]) == "queue1" and "warning" not in project.said
    assert project.resolve(install, omit=["queue"]) == ""
    assert project.resolve(install, override=["wire==2"]) == "queue1 wire2" and "warning" not in project.said
    assert project.resolve(install, override=["queue>=2"]) == "queue2 wire2"
    assert project.resolve(install, omit=["wyre"], override=["other==1", "setuptools<70"]) == "queue1 wire1"
    assert "`omit` under [packages] in euston.toml names wyre," in project.said and "names other, which" in project.said


@pytest.mark.parametrize(
    ("choices", "message"),
    [
        ({"override": ["a=>1"]}, "invalid requirement"),
        ({"omit": ["a/b"]}, "names of Python packages"),
        ({"omit": ["A_b"], "override": ["a-b<2"]}, "both omits and overrides a-b"),
        ({"compile": ["a/b"]}, "`compile` under .* names of Python packages"),
        ({"omit": ["a"], "compile": ["A"]}, "both omits and compiles a"),
    ],
)
def test_contradictory_or_invalid_choices_are_refused(project: Project, choices: dict[str, list[str]], message: str) -> None:
    with pytest.raises(BuildError, match=message):
        project.resolve("project", **choices)


@pytest.mark.parametrize("is_locked", [False, True])
def test_the_error_for_a_native_package_has_its_chain_and_the_line_to_add(project: Project, is_locked: bool) -> None:
    project.index.add("jobs", metadata="Requires-Dist: client[fast]\n")
    project.index.add("client", metadata="Provides-Extra: fast\nRequires-Dist: parser; extra == 'fast'\n")
    project.index.add("parser", native=True)
    project.index.add("unused")
    project.declare("jobs", "unused")
    if is_locked:
        project.lock()
    project.resolve(omit=["unused"])
    chain = "(shop|pyproject.toml) requires jobs, which requires client, which requires parser"
    with pytest.raises(BuildError, match=rf'(?s)cannot run: parser 1\n.*{chain}\..*: omit = \["unused", "parser"]$'):
        check.report(project.tools)
    assert project.resolve(omit=["unused", "parser"]) == "client1 jobs1"


@pytest.mark.parametrize("is_locked", [False, True])
def test_what_is_left_out_is_named(project: Project, is_locked: bool) -> None:
    needs = "Provides-Extra: asyncio\nRequires-Dist: greenlet; platform_machine == 'x86_64'\nRequires-Dist: greenlet; extra == 'asyncio'\n"
    for name, metadata in {"orm": needs, "greenlet": "", "gunicorn": "", "redis": "Requires-Dist: hiredis\n", "hiredis": "", "parser": "Requires-Dist: hiredis\n"}.items():
        project.index.add(name, metadata=metadata)

    def resolve(*dependencies: str, omit: list[str]) -> str:
        project.declare(*dependencies)
        if is_locked:
            project.lock()
        return project.resolve(omit=omit)

    assert resolve("orm", "gunicorn", "redis", omit=[]) == "orm1 redis1"
    assert "greenlet" not in project.said and "development tools: gunicorn, hiredis\n" in project.said
    assert resolve("orm[asyncio]", "redis", "parser", omit=[]) == "hiredis1 orm1 parser1 redis1"
    assert "requires orm, which requires greenlet" in project.said and 'omit = ["greenlet"]' in project.said
    assert resolve("orm[asyncio]", omit=["greenlet"]) == "orm1" and "warning" not in project.said


@pytest.mark.parametrize("is_native", [False, True])
def test_a_file_must_have_the_hash_of_the_lock(project: Project, home: Path, is_native: bool) -> None:
    project.index.add("queue", "original", native=is_native)
    project.declare("queue")
    project.lock()
    original = dict(project.index.files)
    project.index.add("queue", "changed", native=is_native)
    project.resolve()
    (package,) = project.packages
    project.monkeypatch.setenv("UV_NO_CACHE", "1")
    with pytest.raises(BuildError, match="a file of queue 1 does not have the hash that uv.lock lists"):
        packages.fetch(project.tools, package, home / "target", STATE)
    project.index.files = original
    packages.fetch(project.tools, package, home / "target", STATE)
    assert (home / "target/queue.py").read_text() == "original"


@pytest.mark.parametrize("kind", ["wheel", "url", "wasi", "source"])
def test_the_error_for_a_changed_file_has_a_remedy_that_works(project: Project, home: Path, kind: str) -> None:
    def publish(code: str) -> None:
        project.index.files.clear()
        project.index.add("queue", code, native=kind == "source", pyproject=f"# {code}" if kind == "source" else None)
        if kind == "wasi":
            project.index.files = {path.replace("py3-none-any", wheels.TAG): body.replace(b"py3-none-any.whl", f"{wheels.TAG}.whl".encode()) for path, body in project.index.files.items()}

    def fetch() -> None:
        project.resolve(compile=["queue"] if kind == "source" else [])
        with resolution.Resolution([], {}).explained():
            packages.fetch_all(project.tools, [(project.packages[0], home / "target")], STATE)

    project.monkeypatch.setenv("UV_NO_CACHE", "1")
    project.monkeypatch.setattr("euston_build.native.steps.missing_tools", lambda _: "")
    (home / ".netrc").write_text("machine 127.0.0.1 login user password p@ss")
    publish("original")
    project.declare(f"queue @ {project.index.origin}/queue-1-py3-none-any.whl" if kind == "url" else "queue")
    project.lock()
    publish("changed")
    with pytest.raises(BuildError, match="^a file of queue 1 does not have the hash that uv.lock lists") as raised:
        fetch()
    assert not re.search("omit|native|wheels/", str(raised.value))
    remedy = project.tools.uv_once(str(raised.value).rpartition("run `uv ")[2].rstrip("`").split())
    assert remedy.returncode == 0, remedy.stderr
    if kind != "source":
        fetch()
        assert (home / "target/queue.py").read_text() == "changed"


def test_a_mirror_supplies_the_files_that_a_lock_has_from_pypi(project: Project, home: Path) -> None:
    project.require("uv.lock")
    origin, lock = project.index.origin, Path("uv.lock")
    lock.write_text(lock.read_text().replace(f"{origin}/simple", "https://pypi.org/simple").replace(origin, "https://files.example"))
    assert project.resolve() == "queue1 wire1"
    packages.fetch(project.tools, project.packages[0], home / "target", STATE)
    assert (home / "target/queue.py").is_file()


def test_a_constraint_on_a_package_that_is_left_out_causes_no_warning(project: Project) -> None:
    Path("requirements.txt").write_text("-c pins.txt\ngunicorn\n")
    Path("pins.txt").write_text("Gunicorn==21.2 # server\n")
    assert project.resolve() == ""
    assert "warning" not in project.said and "development tools: gunicorn\n" in project.said


def test_each_chain_is_a_shortest_path_of_requirements() -> None:
    generator = random.Random(1)
    for _ in range(200):
        names = [f"p{number}" for number in range(8)]
        parents = {name: generator.sample([*names, "-r requirements.txt", "-c pins.txt"], generator.randint(1, 3)) for name in names}
        leaves = generator.sample(names, 1)
        text = "".join(f"{name}==1\n    # via" + (f" {own[0]}\n" if len(own) == 1 else "\n" + "".join(f"    #   {one}\n" for one in own)) for name, own in parents.items())
        depths = {"-r requirements.txt": 1}
        for depth in range(1, 10):
            depths = {name: depth + 1 for name in names if any(depths.get(one) == depth and one not in leaves for one in parents[name])} | depths
        chains = graph.parse(text, MARKERS).chains(leaves)
        assert {name: len(chain) for name, chain in chains.items()} == {name: depths[name] for name in names if name in depths}
        assert all(parent in parents[child] for chain in chains.values() for parent, child in zip(chain[1:], chain[2:]))


@pytest.mark.parametrize("kind", ["uv.lock", "pyproject.toml", "poetry"])
def test_the_named_extras_of_the_project_are_installed(project: Project, kind: str) -> None:
    for name in ("queue", "wire", "mail"):
        project.index.add(name)
    project.declare("queue", more="[project.optional-dependencies]\nmy_net = ['wire']\nsend = ['mail']")
    if kind == "uv.lock":
        project.lock()
    elif kind == "poetry":
        optional = "".join(f"{name} = {{ version = '*', optional = true }}\n" for name in ("wire", "mail"))
        Path("pyproject.toml").write_text(f"{POETRY}{optional}[tool.poetry.extras]\nmy_net = ['Wire']\nsend = ['mail']")
    assert project.resolve() == "queue1"
    assert project.resolve(extras=["My.Net"]) == "queue1 wire1" and "warning" not in project.said
    with pytest.raises(BuildError, match="names post, but those of pyproject.toml are: my-net, send"):
        project.resolve(extras=["post"])
    with pytest.raises(BuildError, match="names the project itself"):
        project.resolve(override=["shop[send]"])


@pytest.mark.parametrize("is_locked", [True, False])
def test_a_named_dependency_group_is_installed(project: Project, is_locked: bool) -> None:
    for name in ("queue", "wire", "mail", "gunicorn"):
        project.index.add(name)
    project.declare("queue", more="[dependency-groups]\nNet = ['wire', 'gunicorn']\nsend = ['mail']")
    if is_locked:
        project.lock()
    assert project.resolve() == "queue1"
    assert project.resolve(extras=["net"]) == "queue1 wire1" and "tools: gunicorn" in project.said


def test_extras_are_refused_beside_a_list_of_requirements(project: Project) -> None:
    project.require("requirements.txt")
    with pytest.raises(BuildError, match=r"add `\.\[send]`"):
        project.resolve(extras=["send"])


def test_psutil_is_left_out_with_a_warning(project: Project) -> None:
    project.index.add("queue", metadata="Requires-Dist: psutil\n")
    project.index.add("psutil", native=True)
    project.declare("queue")
    assert project.resolve() == "queue1" and "requires queue, which requires psutil" in project.said


def test_c_code_stays_only_if_a_module_reads_it(tmp_path: Path) -> None:
    for name, text in {"fast.py": "import cffi; open('read.c')", "read.c": "", "other.c": ""}.items():
        (tmp_path / name).write_text(text)
    packages.remove_unused(tmp_path)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["fast.py", "read.c"]
