"""A SQLite file on a volume: from two pods, after a kill, and in WAL mode."""

import contextlib
import json
import sqlite3
import subprocess
from concurrent.futures import ThreadPoolExecutor

from harness import Project, output, started

CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "bank"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}
OPEN = "import sqlite3, time; db = sqlite3.connect('/data/db', 100, isolation_level=None); run = db.execute\n"
RESTORE = "for name in ('db', 'db-wal'): open(f'/data/{name}', 'wb', 0).write(bytes.fromhex(input()))"
COUNT = "for _ in range(40): run('BEGIN IMMEDIATE'); run('UPDATE t SET n = ? + 1', run('SELECT n FROM t').fetchone()); run('COMMIT')"
# The small cache makes SQLite write to the database before the commit.
HOLD = "db.executescript('PRAGMA cache_size = 1; BEGIN; UPDATE t SET n = 0; CREATE TABLE big AS SELECT zeroblob(1e6)'); print('holding'); time.sleep(120)"
SHOW = "print(*run('SELECT * FROM t, pragma_integrity_check').fetchone())"


def sqlite_volume(project: Project) -> None:
    path = project.path.parent / "db"
    with contextlib.closing(sqlite3.connect(path)) as native:
        native.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT 1000 AS n")
        files = "".join(f"{one.read_bytes().hex()}\n" for one in (path, path.with_name("db-wal")))
    output(project.run("kubectl", "apply", "-f-", stdin=json.dumps(CLAIM)))
    with project.deployed("bank", "worker.py", "worker = true\nenv.WAIT = 'sleep'\nscaling.replicas = 2\nvolumes.'/data' = 'bank'"):
        names = [pod["metadata"]["name"] for pod in project.pods("bank")]
        first, second = (["kubectl", "exec", "-i", name, "--", "python", "-c"] for name in names)
        output(project.run(*first, RESTORE, stdin=files))
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda pod: output(project.run(*pod, OPEN + COUNT)), (first, second)))
        with started([*first, OPEN + HOLD], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as holder:
            assert holder.stdout and holder.stdout.readline() == b"holding\n"
            assert "database is locked" in project.run(*second, f"{OPEN}run('PRAGMA busy_timeout = 0'); {SHOW}").stderr
            output(project.run("kubectl", "delete", "pod", names[0], "--grace-period=1", "--wait=false"))
            assert output(project.run(*second, OPEN + SHOW)) == "1080 ok\n"
