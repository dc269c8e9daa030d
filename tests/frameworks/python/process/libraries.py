"""Client libraries in a pod and natively, against Redis, MariaDB, moto and aiosmtpd. Needs the packages of stock/requirements.txt."""

import contextlib
import getpass
import gzip
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness import HOST, PATIENCE, Project, assert_equal, output, started, until
from peers import Http, Server, tls_servers

TOOLS = Path(__file__).parents[4] / "target/tools"
RECEIVED: list[bytes] = []


class Sentry(Http):
    def do_POST(self) -> None:
        RECEIVED.append(gzip.decompress(self.rfile.read(int(self.headers["content-length"]))))
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")


class Mailbox:
    async def handle_DATA(self, _server: object, _session: object, envelope: Any) -> str:
        RECEIVED.append(envelope.content)
        return "250 OK"


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def listens(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def databases(directory: Path) -> tuple[Path, dict[str, Any]]:
    """Where the servers are installed, and the options that start one."""
    usr = TOOLS / "databases/usr"
    paths = ":".join(map(str, [*usr.glob("lib/*-linux-gnu"), *usr.parent.glob("lib/*-linux-gnu")]))
    return usr, {"cwd": directory, "env": {**os.environ, "LD_LIBRARY_PATH": paths, "S3_IGNORE_SUBDOMAIN_BUCKETNAME": "true"}}


@contextlib.contextmanager
def servers(directory: Path) -> Iterator[dict[str, Any]]:
    from aiosmtpd.controller import Controller

    (usr, options), ports = databases(directory), {name: free_port() for name in ("redis", "mysql", "s3", "mail")}
    (directory / "mysql").mkdir()
    mysql = [usr / "sbin/mariadbd", "--no-defaults", f"--basedir={usr}", f"--datadir={directory}/mysql", f"--user={getpass.getuser()}", "--innodb-log-file-size=4M"]
    tables = next(usr.glob("share/*/m*_system_tables.sql")).read_text()
    subprocess.run([*mysql, "--bootstrap"], input=f"CREATE DATABASE mysql;\nUSE mysql;\n{tables}", text=True, check=True, timeout=PATIENCE, **options)
    (directory / "init.sql").write_text("CREATE DATABASE shop;\nGRANT ALL ON shop.* TO shop IDENTIFIED BY 'for tests';\n")
    commands = [
        [*mysql, *f"--bind-address=127.0.0.1 --port={ports['mysql']} --socket=socket --init-file=../init.sql --ssl-cert=../leaf.pem --ssl-key=../leaf.key".split()],
        [usr / "bin/redis-server", *f"--bind 127.0.0.1 --port 0 --tls-port {ports['redis']} --tls-cert-file leaf.pem --tls-key-file leaf.key --tls-auth-clients no".split()],
        [TOOLS / "s3/bin/python", "-m", "moto.server", "-H127.0.0.1", f"-p{ports['s3']}"],
    ]
    with tls_servers(directory) as given, Server(Sentry) as sentry, contextlib.ExitStack() as stack:
        for command in commands:
            stack.enter_context(started(command, **options))
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(directory / "leaf.pem", directory / "leaf.key")
        settings = {"tls_context": tls, "auth_required": True, "auth_callback": lambda *login: login[2] == b"for tests", "ready_timeout": PATIENCE}
        mail = Controller(Mailbox(), "127.0.0.1", ports["mail"], **settings)
        mail.start()
        stack.callback(mail.stop)
        until("the servers listen", lambda: all(map(listens, ports.values())))
        given["ports"] |= {**ports, "sentry": sentry.port}
        yield given


def libraries(other: Project) -> None:
    project = Project(other.euston, shutil.copytree(Path(__file__).parent / "stock", other.path.with_name("stock")))
    with servers(project.path.parent) as given, project.deployed("stock", "clients.py", "worker = true\nlimits.memory = '512Mi'"):
        expected = output(project.run(sys.executable, "clients.py", "127.0.0.1", stdin=json.dumps(given)))
        done = project.execute("stock", "python", "clients.py", HOST, stdin=json.dumps(given))
        assert_equal(expected.splitlines(), output(done).splitlines())
        assert "thread" not in done.stderr, done.stderr
        for kind in ("mail", '"event', "last event", "log", "span"):
            assert all(f"{kind} of {platform}".encode() in b"".join(RECEIVED) for platform in (sys.platform, "wasi")), kind


WORKERS = {
    "solo": "celery -A tasks worker --pool solo --queues solo --hostname solo",
    "threads": "celery -A tasks worker --pool threads --concurrency 3 --queues threads --hostname threads",
    "huey": "huey_consumer tasks.consumer --workers 2",
    "rq": "rq worker --worker-class rq.SimpleWorker",
}


def task_queues(other: Project) -> None:
    project = Project(other.euston, shutil.copytree(Path(__file__).parent / "stock", other.path.with_name("queues")))
    port, (usr, options) = free_port(), databases(project.path.parent)
    workers = ", ".join(f"{{name = '{name}', command = '{command}'}}" for name, command in WORKERS.items())
    variables = "".join(f"env.{name} = 'redis://{HOST}:{port}'\n" for name in ("BROKER", "RQ_REDIS_URL"))
    with started([usr / "bin/redis-server", "--bind", "127.0.0.1", "--port", str(port)], **options):
        until("Redis listens", lambda: listens(port))
        with project.deployed("queues", "clients.py", f"worker = true\nlimits.memory = '512Mi'\nworkers = [{workers}]\n{variables}"):
            lines = output(project.execute("queues", "python", "-c", "import tasks; tasks.send()")).splitlines()
            assert lines == ["3", "[0, 1, 2]", "7", "11 False", "None True", str(["/v1/traces"] * 3)], lines
            prefork = project.execute("queues", "celery", "-A", "tasks", "worker")
            assert prefork.returncode != 0 and "add `--pool threads`" in prefork.stderr + prefork.stdout, prefork
            for name, last in {"solo": "Warm shutdown", "threads": "Warm shutdown", "huey": "Consumer exiting", "rq": "warm shut down"}.items():
                assert last in (log := project.stop(f"queues-{name}")) and "Traceback" not in log.partition(last)[2], log
