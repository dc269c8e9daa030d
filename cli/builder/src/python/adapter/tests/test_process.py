"""The parts of process mode that need no node. EUSTON_FUZZ_ROUNDS makes the tests with random input run longer."""

import _thread
import contextlib
import importlib
import os
import random
import ssl
import sys

import certifi
import fuzz
import pytest
from euston_guest.process import absent, certificates, ciphers
from euston_guest.process.command_line import Run, Serve, UsageError, parse, take_variables
from euston_guest.process.headers import format_headers, parse_headers
from euston_guest.process.preload import Preloader

ROUNDS = range(int(os.environ.get("EUSTON_FUZZ_ROUNDS", 2000)))
LINES = {
    "manage.py migrate -v 2": Run("program", "manage.py", ["migrate", "-v", "2"]),
    "/usr/bin/python3.12 -uB -W error job.py -c": Run("script", "job.py", ["-c"], ["error"]),
    "python -umjobs -m": Run("module", "jobs", ["-m"]),
    "-c pass": Run("code", "pass"),
    "python": Run("stdin", "-"),
    "gunicorn -w4 -b :80 --chdir=src -e A=b=c shop.wsgi": Serve("shop.wsgi", directory="src", variables={"A": "b=c"}, unused=["workers"]),
    "python -m uvicorn --factory a:b --root-path /api": Serve("a:b", is_factory=True, root_path="/api"),
    "gunicorn --threads=8 a:b": Serve("a:b", threads=8),
    "gunicorn --threads 0 a:b": "from 1 to 999",
    "python -O a.py": "-O is not supported",
    "python -m": "needs a value",
    "gunicorn -c settings.py a:b": "'-c' is not supported",
    "uvicorn a:b --ssl-keyfile key": "'ssl-keyfile' is not supported",
    "uvicorn --port 80": "needs one application",
}


@pytest.mark.parametrize(("line", "expected"), LINES.items())
def test_a_command_line_is_understood_or_refused(line, expected):
    with pytest.raises(UsageError, match=expected) if isinstance(expected, str) else contextlib.nullcontext():
        assert parse(line.split()) == expected


def test_no_command_line_causes_another_error():
    rng, words = random.Random(0), [*" ".join(LINES).split(), "", "-", "--", "--="]
    for _ in ROUNDS:
        line = [rng.choice(["python", "gunicorn", ""]), *rng.choices(words, k=rng.randrange(5))]
        with contextlib.suppress(UsageError):
            assert isinstance(parse(line), (Run, Serve))


def test_the_fuzz_target_accepts_random_input():
    rng, parts = random.Random(0), [*b"INSERT INTO UPDATE OR DELETE FROM RETURNING t ; ' -- /* ( ? :a = -m @SECLEVEL ! \0 \xff \x30".split(), b"\n"]
    for _ in ROUNDS:
        fuzz.check(b" ".join(rng.choices(parts, k=rng.randrange(9))))


def test_variables_precede_a_command():
    words = ["A=b=c", "_1=", "python", "B=1"]
    assert (take_variables(words), words) == ({"A": "b=c", "_1": ""}, ["python", "B=1"])
    assert take_variables(["A=b"]) == take_variables(["1A=b", "python"]) == {}


def test_a_header_is_refused_or_stays_one_header():
    rng, accepted = random.Random(0), 0
    for _ in ROUNDS:
        name, value = ("".join(rng.choices("aaaa-: \t\r\n\0\x85ü€", k=rng.randrange(4))) for _ in range(2))
        with contextlib.suppress(ValueError):
            lines = format_headers([(name, value)])
            assert parse_headers(lines) == [[name, value.strip(" \t")]] and not set(lines) & set("\r\0€")
            accepted += 1
    assert accepted


def test_certificates_are_described_as_by_openssl():
    rng, context = random.Random(0), ssl.create_default_context(cafile=certifi.where())
    encoded = context.get_ca_certs(binary_form=True)
    for der, expected in zip(encoded, context.get_ca_certs(), strict=True):
        found = certificates.describe(der)
        for key in ("version", "serialNumber", "subject", "issuer", "notBefore", "notAfter"):
            assert found[key] == expected[key]
    for _ in ROUNDS:
        damaged = bytearray(rng.choice(encoded))
        damaged[rng.randrange(300)] = rng.randrange(256)
        with contextlib.suppress(ValueError):
            assert "subject" in certificates.describe(bytes(damaged))


def test_a_cipher_list_selects_the_same_suites_as_in_openssl():
    rng, context = random.Random(0), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    names = {keywords[0] for keywords in ciphers.SUITES.values()}
    keywords = sorted({word for words in ciphers.SUITES.values() for word in words[1:]} - {"DEFAULT"} | {"RSA", "SHA256", "SHA384", "aNULL", "DHE"})
    for _ in ROUNDS:
        rules = [rng.choice([*sorted(names), *["+".join(rng.sample(keywords, rng.randint(1, 2)))] * 20]) for _ in range(3)]
        text, expected = ":".join(rng.choice(["", "", "!", "-", "+"]) + rule for rule in rules), set()
        with contextlib.suppress(ssl.SSLError):
            context.set_ciphers(text)
            expected = {suite["name"] for suite in context.get_ciphers()} & names
        assert {ciphers.SUITES[name][0] for name in ciphers.select(text)} == expected, text


@pytest.fixture
def preload(tmp_path, monkeypatch):
    def load(source):
        (tmp_path / "inner.py").write_text(f"import datetime, logging, os, random, time\n{source}")
        (tmp_path / "outer.py").write_text("import inner")
        monkeypatch.syspath_prepend(tmp_path)
        libraries = Preloader().load(["inner", "outer"])
        monkeypatch.setattr(sys, "meta_path", [libraries, *sys.meta_path])
        assert not {"inner", "outer"} & sys.modules.keys()
        return libraries.waiting

    yield load
    for name in ("inner", "outer"):
        sys.modules.pop(name, None)


@pytest.mark.parametrize(
    "source",
    ["os.urandom(4)", "random.random()", "time.monotonic()", "NOW = datetime.datetime.now()", "dict(os.environ)", "os.environ['SET'] = ''", "logging.root.setLevel(1)", "1 / 0"],
)
def test_an_import_that_depends_on_the_process_stays_out_of_the_snapshot(preload, source):
    assert not preload(source) and "SET" not in os.environ


@pytest.mark.parametrize("change", [None, "variable", "file"])
def test_a_library_is_imported_again_if_an_input_has_changed(preload, change, tmp_path, monkeypatch):
    kept = preload(f"SEEN = 'LATE' in os.environ or os.path.exists('{tmp_path}/late')")["outer"].modules["outer"]
    if change == "variable":
        monkeypatch.setenv("LATE", "")
    elif change:
        (tmp_path / "late").touch()
    outer = importlib.import_module("outer")
    assert (outer is not kept) == outer.inner.SEEN == bool(change) and outer.inner is sys.modules["inner"]


@pytest.mark.parametrize("source", ["ctypes.sizeof(0)", "try: import _multiprocessing\nexcept KeyError: pass"])
@pytest.mark.parametrize(("caller", "has_remedy"), [("billiard.pool", True), ("shop", False)])
def test_a_process_pool_fails_with_the_remedy(source, caller, has_remedy, monkeypatch):
    monkeypatch.delitem(sys.modules, "_multiprocessing", raising=False)
    monkeypatch.setattr(sys, "meta_path", [absent.Finder(), *sys.meta_path])
    monkeypatch.setattr(absent, "STANDARD_LIBRARY", "/")
    with pytest.raises(ImportError) as failure:
        exec(source, {"__name__": caller, "ctypes": absent.Module("ctypes")})
    assert ("--pool threads" in str(failure.value)) == has_remedy


BINDING = """
class Address(ctypes.Structure):
    _fields_ = [("data", ctypes.c_uint8 * 14), ("next", ctypes.POINTER(ctypes.c_int))]
libc = ctypes.CDLL(ctypes.util.find_library("c"), use_errno=True)
libc.getpid.restype = ctypes.c_int
"""


@pytest.mark.parametrize(
    ("source", "is_build", "error"),
    [
        (BINDING, False, ""),
        (BINDING, True, "ctypes.c_uint8"),
        (BINDING + "libc.getpid()", False, "ctypes.CDLL().getpid"),
        ("def load(): return ctypes.CDLL('c')\nload()", False, "ctypes.CDLL"),
        (f"try: exec({BINDING!r})\nexcept KeyError: pass", False, "ctypes.c_uint8"),
    ],
)
def test_only_a_declaration_whose_failure_no_caller_handles_succeeds(source, is_build, error, monkeypatch):
    monkeypatch.setattr(absent.phase, "is_build", is_build)
    errors = []
    done = _thread.allocate_lock()
    done.acquire()
    monkeypatch.setattr(sys, "unraisablehook", lambda failure: (errors.append(str(failure.exc_value).split()[0]), done.release()))
    # This thread has none of pytest's handlers on its stack.
    _thread.start_new_thread(exec, (source + "\ndone.release()", {"ctypes": absent.Module("ctypes"), "done": done}))
    assert done.acquire(timeout=60)
    assert errors == [error] * bool(error)
