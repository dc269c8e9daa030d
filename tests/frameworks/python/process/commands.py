"""Commands, workers and failures at the start."""

import json
import os
import pty
import select
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import HOST, PATIENCE, Project, assert_equal, get, output, started, until
from peers import tls_servers

# Each has the same output and exit code under CPython.
PROGRAMS = [
    "import sys; print(sys.argv, __name__, input(), sys.stdin.read(), sys.stdin.isatty(), end=''); sys.exit(42)",
    "import atexit; atexit.register(print, 'last'); 1 / 0",
    "import os; print('x' * 300_000, flush=True); os._exit(5)",
    "import sys; sys.exit('text')",
    "kept = open(1, 'w', closefd=False); kept.write('never closed')",
    "import threading; threading.Timer(0.1, print, ['late']).start(); t = threading.Timer(99, print); t.start(); t.cancel(); t.join()",
    "import threading, time; t = time.monotonic(); print(threading.Event().wait(0.2), time.monotonic() - t >= 0.2, time.process_time() >= 0)",
    "import threading as t, time\nfor l in t.Lock(), t.RLock():\n with l: (w := t.Timer(0.1, lambda: print(l.acquire(), l.release()))).start(); time.sleep(0.4); print(1)\n w.join()",
    "import queue, threading; q = queue.Queue(); threading.Timer(0.1, q.put, [7]).start(); print(q.get())",
    "import threading as t; l = t.RLock(); l.acquire(); w = t.Timer(0.1, lambda: print(l.acquire(False))); w.start(); w.join()",
    "import threading as t; w = t.Thread(target=lambda: print(t.current_thread().name), name='a'); w.start(); w.join(); print(w.is_alive(), t.active_count())",
    "import threading as t, time; t.Thread(target=lambda: print(time.sleep(0.2))).start(); t.Thread(target=time.sleep, args=[99], daemon=True).start()",
    "import threading as t, queue; q = queue.Queue(); t.Thread(target=lambda: print(q.get())).start(); t.Thread(target=q.put, args=[1]).start()",
    "import asyncio as a, threading as t\nasync def f(): l, e = a.get_running_loop(), a.Event(); t.Thread(target=l.call_soon_threadsafe, args=[e.set]).start(); print(await e.wait())\na.run(f())",
    "import threading as t, time; s = []\ndef f():\n with t.RLock(): s.append(1); time.sleep(1); s.append(2)\nw = [t.Thread(target=f) for _ in 'ab']; [x.start() for x in w]; [x.join() for x in w]; print(s)",
    "import datetime as d; print([d.datetime(2024, 1, 2, h).strftime('%l:%M%P ü %k %-l %^b %_d %%l 5% %Q %f') for h in (0, 3, 15)])",
    "import threading as t; a, b = t.Event(), t.Event(); t.Thread(target=lambda: print(a.set(), b.wait())).start(); a.wait(); b.set()",
    "import socket as s, threading as t, time; a, b = s.socketpair(); t.Thread(target=a.makefile('rwb').read, daemon=True).start(); time.sleep(0.1); print(1)",
    "try: import cffi_missing\nexcept ImportError: import ctypes\nprint('imported')",
    "import mmap, termios\nfrom ctypes import Structure\nclass A(Structure): pass\nprint(isinstance(1, mmap.mmap))",
    "import ctypes.util as u, ctypes as c\nfrom multiprocessing.synchronize import Event\nlibc = c.CDLL(u.find_library('c')); c.POINTER(c.c_int * 2); print(Event)",
    "import tempfile; from django.core.files import locks; print(locks.lock(tempfile.TemporaryFile(), locks.LOCK_EX))",
    "import concurrent.futures as f, threading; l = threading.local(); p = f.ThreadPoolExecutor(1, '', setattr, (l, 'a', 1)); print(p.submit(lambda: l.a).result(), vars(l))",
    "import asyncio as a\nasync def f(): l = a.get_running_loop(); print(await a.to_thread(lambda: a.run_coroutine_threadsafe(a.sleep(0.1, 3), l).result()))\na.run(f())",
    "import asyncio as a\nasync def f(): a.get_running_loop().run_in_executor(None, print, 'not awaited')\na.run(f())",
    "f = lambda n: n and list(map(f, [n - 1]))[0]\nprint(f(400))\ntry: f(-1)\nexcept RecursionError: print('too deep')",
    "a = []\nfor _ in range(7_500): a = [{0: a}]\ntry: repr(a)\nexcept RecursionError: del a; print('too deep')",
    "import sys; print('flask' in sys.modules); import flask; print('jinja2' in sys.modules, 'sqlalchemy' in sys.modules)",
    "import importlib.util, os, pkgutil; print(os.path.basename(importlib.util.find_spec('flask').origin), len(pkgutil.get_data('certifi', 'core.py')) > 0)",
    "import logging; print(0 <= logging.makeLogRecord({}).relativeCreated < 9000)",
    "import socket as s; a, b = s.socketpair(); a.shutdown(1); b.settimeout(9); print(b.recv(1), b.send(b'x'), a.recv(1), s.SHUT_RDWR)",
    "import socket as s; a = s.socket(); a.bind(('', 0)); print(s.getnameinfo((a.getsockname()[0], 80), s.NI_NUMERICHOST | s.NI_NUMERICSERV))",
    "import socket as s\nfor a in (None, 1, s.AF_INET, 0, 0, s.AI_PASSIVE), ('localhost', 1, 0, 0, 0, s.AI_NUMERICHOST), ('::1', 1, s.AF_INET):\n try: print(s.getaddrinfo(*a)[0][4])\n except s.gaierror: print('none')",
]
# The distance between two large blocks shows what was allocated between them.
LEAK = """
from euston_guest.process.bindings import readiness, server
blocks = [bytes(3 << 20) for _ in range(3)]
for _ in range(60_000):
    readiness.wait(0, 1), server.trace_headers(0), server.write(0, b"data", True)
exit(f"lost {(id(bytes(3 << 20)) - id(blocks[-1]) - (3 << 20)) // 100_000} blocks")
"""
# The exit code, and a part of the output.
OWN = [
    (["python", "-c", LEAK], 1, "lost 0 blocks"),
    (["python", "-c", "import os, time; os.environ['TZ'] = 'Mars/Base'; time.tzset(); exit(time.timezone)"], 0, "local time is UTC, because"),
    (["python", "-c", "import signal; signal.raise_signal(signal.SIGTERM)"], 143, ""),
    (["sh", "-c", "true"], 127, "sh: command not found"),
    (["gunicorn", "--certfile=a.pem", "web:app"], 2, "'certfile' is not supported"),
    (["gunicorn", "-w4", "web:app"], 1, "gets no requests"),
    (["python", "-c", "import mmap as m\ntry: import mmap\nexcept ImportError: m.mmap(-1, 1)"], 1, "mmap.mmap is not available"),
    (["python", "-c", "import threading as t\nwhile 1: t.Thread(target=t.Event().wait, daemon=True).start()"], 1, "at most 1,024 threads"),
    (["python", "-c", "import ssl; ssl.create_default_context().verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF"], 1, "does not support revocation"),
]


def programs(project: Project) -> None:
    (project.path / "tools").mkdir()
    for name, text in {"click": "MINE = 1", "secrets": "MINE = 2", "hiding": "import click, secrets; print(click.MINE, secrets.MINE)"}.items():
        (project.path / f"tools/{name}.py").write_text(text)
    lines = [["-c", program, "a b"] for program in PROGRAMS] + [["-um", "base64"], ["tools/hiding.py"], ["missing.py"], ["-m", "missing"], ["-"]]
    with project.deployed("tools", "web.py:app", "env.TZ = 'Asia/Tokyo'\nsandbox.threads = 20\nlimits.memory = '768Mi'") as port:
        with ThreadPoolExecutor(20) as pool:
            assert sorted(map(int, pool.map(get, [port] * 60, ["/meet"] * 60))) == sorted([*range(20)] * 3)
        stdin = "print(1)\nprint('ü')\n"
        native = [project.run(sys.executable, "-B", *line, stdin=stdin) for line in lines]
        pod = [project.execute("tools", "python", *line, stdin=stdin) for line in lines]
        print(*(done.stderr for done in pod), file=sys.stderr)
        assert_equal(*([(line, done.returncode, len(done.stdout), done.stdout[:200]) for line, done in zip(lines, side)] for side in (native, pod)))

        expected = output(project.run("env", "TZ=Asia/Tokyo", sys.executable, "zones.py")).splitlines()
        assert_equal(expected, output(project.execute("tools", "python", "zones.py")).splitlines())

        for script in ("unix_files.py", "thread_cases.py"):
            for done in (project.run(sys.executable, "-B", script), project.execute("tools", "python", script)):
                assert output(done) == "all passed\n", done.stdout

        with tls_servers(project.path.parent) as given:
            expected = output(project.run(sys.executable, "clients.py", "127.0.0.1", stdin=json.dumps(given))).splitlines()
            assert all(line.startswith("fails") == (" raised " in line) for line in expected), expected
            done = project.execute("tools", "python", "clients.py", HOST, stdin=json.dumps(given))
            print(done.stderr, file=sys.stderr)
            assert_equal(expected, output(done).splitlines())

        draw = "import random, sqlite3, uuid, tempfile; print(random.random(), uuid.uuid4(), tempfile.mktemp(), *sqlite3.connect('').execute('SELECT random()'))"
        assert len({word for _ in range(2) for word in output(project.execute("tools", "python", "-c", draw)).split()}) == 8
        for line, code, part in OWN:
            done = project.execute("tools", *line)
            assert done.returncode == code and part in done.stderr, done

        project.compare_system("tools")


def system(project: Project) -> None:
    with project.deployed("system", "web.py:app"):
        project.compare_system("system", "--count=100")


def converse(project: Project, command: list[str], steps: list[tuple[str, str]]) -> str:
    """Types each line after its prompt, and returns what the terminal has shown."""
    terminal, far = pty.openpty()
    shown = ""
    with started([project.euston, "app", "run", "--", *command], cwd=project.path, stdin=far, stdout=far, stderr=far) as process:
        for prompt, line in steps:
            while prompt not in shown:
                assert select.select([terminal], [], [], PATIENCE)[0], shown
                shown += os.read(terminal, 4096).decode()
            os.write(terminal, f"{line}\r".encode())
        assert process.wait(PATIENCE) == 0, shown
    os.close(terminal)
    os.close(far)
    return shown


READ_DURING_TRANSACTION = """
import sqlite3, threading
writer = sqlite3.connect("db.sqlite3")
writer.execute("CREATE TABLE IF NOT EXISTS drafts (text)")
writer.execute("INSERT INTO drafts VALUES ('uncommitted')")
def read(mode):
    print(*sqlite3.connect(f"file:db.sqlite3?mode={mode}", uri=True).execute("SELECT count(*) FROM drafts").fetchone())
for mode in ("rw", "ro"):
    (thread := threading.Thread(target=read, args=[mode])).start()
    thread.join()
"""
HOLD_TRANSACTION = """
import os, sqlite3, time
holder = sqlite3.connect("db.sqlite3")
holder.execute("INSERT INTO drafts VALUES ('first')")
open("/tmp/held", "w").close()
while not os.path.exists("/tmp/waiting"):
    time.sleep(0.05)
holder.commit()
"""
# The other process commits only if the timer runs while the write waits.
WAIT_FOR_TRANSACTION = """
import os, sqlite3, threading, time
while not os.path.exists("/tmp/held"):
    time.sleep(0.05)
with sqlite3.connect("db.sqlite3", timeout=9) as waiter:
    waiter.execute("SELECT 1")
    threading.Timer(1, lambda: open("/tmp/waiting", "w").close()).start()
    waiter.execute("INSERT INTO drafts VALUES ('second')")
print(*(text for text, in waiter.execute("SELECT text FROM drafts")))
"""
# A container has 64 connections.
MANY_CONNECTIONS = """
import concurrent.futures, contextlib, gc, sqlite3, time
gc.disable()
def use(seconds):
    with contextlib.closing(sqlite3.connect("db.sqlite3")) as connection:
        (one,) = connection.execute("SELECT 1").fetchone()
        time.sleep(seconds)
        with contextlib.suppress(sqlite3.OperationalError):
            connection.execute("SELECT * FROM missing")
        return one
print(sum(map(use, [0] * 70)))
print(sum(concurrent.futures.ThreadPoolExecutor(100).map(use, [3] * 100)))
"""
# The results are those of a file in WAL mode.
WRITE_DURING_SNAPSHOT = """
import sqlite3, threading
reader, writer = (sqlite3.connect("db.sqlite3", timeout=1, isolation_level=None, check_same_thread=False) for _ in range(2))
writer.execute("PRAGMA journal_mode = WAL")
writer.execute("CREATE TABLE marks (a)")
def count():
    print(*reader.execute("SELECT count(*) FROM marks").fetchone())
reader.execute("BEGIN")
count()
(thread := threading.Thread(target=writer.executescript, args=["BEGIN; INSERT INTO marks VALUES (1); COMMIT"])).start()
thread.join(5)
print(thread.is_alive())
count()
try:
    reader.execute("INSERT INTO marks VALUES (2)")
except sqlite3.OperationalError as error:
    print(error)
reader.rollback()
reader.executescript("BEGIN; SELECT * FROM marks; INSERT INTO marks VALUES (3); COMMIT; BEGIN; SELECT 1; COMMIT; INSERT INTO marks VALUES (4)")
count()
"""


def administration(project: Project) -> None:
    with project.deployed("admin", "web.py:app", "release.command = 'alembic upgrade head'\nstores.sqlite-files = {'db.sqlite3' = 'default'}"):
        assert "orders (head)" in output(project.execute("admin", "alembic", "current"))
        assert output(project.execute("admin", "python", "-c", READ_DURING_TRANSACTION)) == "0\n0\n"
        with ThreadPoolExecutor(2) as pool:
            done = pool.map(lambda code: output(project.execute("admin", "python", "-c", code)), [WAIT_FOR_TRANSACTION, HOLD_TRANSACTION])
            assert list(done) == ["first second\n", ""]
        assert output(project.execute("admin", "python", "-c", MANY_CONNECTIONS)) == "70\n100\n"
        assert "Applying auth.0001_initial... OK" in output(project.run(project.euston, "app", "run", "--", "manage.py", "migrate"))
        steps = [("Username", "ann"), ("Email", "ann@example.com"), ("Password:", "not shown"), ("(again):", "not shown"), ("successfully", "")]
        shown = converse(project, ["manage.py", "createsuperuser"], steps)
        assert "ann@example.com" in shown and "not shown" not in shown, shown
        converse(project, ["python", "manage.py", "shell"], [(">>> ", "User.objects.get().check_password('not shown')"), ("True", "exit()")])
        output(project.run("kubectl", "set", "env", "deploy/admin", "EUSTON_SQLITE_WAL=true"))
        output(project.run("kubectl", "rollout", "status", "deploy/admin"))
        shown = output(project.run(project.euston, "app", "run", "--", "python", "-c", WRITE_DURING_SNAPSHOT))
        assert shown == "0\nFalse\n0\ndatabase is locked\n3\n", shown
        for wait in ("time.sleep(99)", "input(), input()"):
            program = f"import time\ntry: print('waiting'), {wait}\nexcept KeyboardInterrupt: print('cleaned up')"
            converse(project, ["python", "-c", program], [("waiting\r", "\x03"), ("cleaned up\r", "")])
    installed(project)


def installed(other: Project) -> None:
    """A project that expects `uv sync` to install it."""
    project = Project(other.euston, shutil.copytree(Path(__file__).parent / "installed", other.path.with_name("installed")))
    shutil.copy(other.path / "requirements.txt", project.path)
    settings = "packages.install = 'project'\nrelease.command = 'notes release'\nworkers = [{name = 'jobs', command = 'notes work'}]"
    with project.deployed("notes", "web.py:app", settings) as port:
        assert get(port, "/") == "notes 1.2.3"
        assert output(project.run(project.euston, "app", "run", "--", "notes", "a b")) == "notes 1.2.3 a b\n"
        assert output(project.execute("notes", "flask", "--app", "web", "greet")) == "hello from a plugin\n"
        until("the worker has started", lambda: "notes 1.2.3 work" in project.run("kubectl", "logs", "deploy/notes-jobs").stdout)
        files = snapshot_files(project)
        pyproject = project.path / "pyproject.toml"
        pyproject.write_text(pyproject.read_text().replace("1.2.3", "1.2.4"))
        done = project.try_deploy("notes", "web.py:app", settings)
        assert done.returncode == 0 and "notes 1.2.4 release" in done.stderr and snapshot_files(project) == files, done


def snapshot_files(project: Project) -> list[tuple[Path, int, int]]:
    build = project.path / ".euston/build"
    return [(path, path.stat().st_ino, path.stat().st_mtime_ns) for path in [build / "app.wasm", *sorted(build.glob("shared/**/*"))]]


def life(project: Project) -> None:
    files = None
    for entry in ("web.py:app", "service.py:app"):
        # An edit leaves the program and the libraries as they are.
        (project.path / "edited.py").write_text(f"# {entry}")
        name = f"broken-{entry.partition('.')[0]}"
        done = project.try_deploy(name, entry, "")
        project.run(project.euston, "app", "delete", "--yes", name)
        assert done.returncode != 0 and "KeyError: 'GREETING'" in done.stderr, done
        before, files = files, snapshot_files(project)
        assert before is None or (before == files and "Resolving" not in done.stderr)
    for wait in ("sleep", "event", "socket", "asyncio"):
        with project.deployed(wait, "worker.py", f"worker = true\nenv.WAIT = '{wait}'"):
            assert (log := project.stop(wait)) == "working\nstopped in order\n", log
