"""Faults of a server's storage and link. Each then kills another server if `euston status --can-stop` allows it."""

import errno
import hashlib
import os
import random
import signal
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from applications import NAMESPACE
from bank import Bank
from cluster import GUESTS, Cluster, Failure, Machine, wait_for
from health import UNREPORTED_MAX, Health
from load import Load

NAME = "bulk"
# Catching up on the database takes about twice as long as a failover may.
DATABASE_MIB, IMAGE_MIB, LINK_BYTES_PER_SECOND = 24, 2, 1_250_000


class BulkData:
    """A database and an image that only the checks read."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._file = cluster, cluster.directory / "bulk.db"
        self.replace(cluster.servers[0], 1)

    def replace(self, server: Machine, mebibytes: int) -> None:
        self._file.unlink(missing_ok=True)
        with closing(sqlite3.connect(self._file)) as database:
            database.executescript(f"CREATE TABLE bulk AS SELECT randomblob({mebibytes << 20})")
        self.content = self._read()
        self._cluster.euston("db", "import", "-n", NAMESPACE, NAME, str(self._file), "--replace", server=server)
        # A custom section without a name, whose size is in LEB128.
        size = IMAGE_MIB << 20
        header = bytes([0, *(size >> shift & 0x7F | 0x80 for shift in (0, 7, 14)), size >> 21, 0])
        wasm = self._file.with_suffix(".wasm")
        wasm.write_bytes((GUESTS / "hello.wasm").read_bytes() + header + os.urandom(size - 1))
        self.digest = hashlib.sha256(wasm.read_bytes()).hexdigest()
        self._cluster.euston("image", "push", str(wasm), f"{NAME}:v1", server=server)

    def check(self, server: Machine) -> None:
        self._file.unlink()
        self._cluster.euston("db", "export", "-n", NAMESPACE, NAME, str(self._file), server=server)
        if self._read() != self.content:
            raise Failure(f"the export of {NAME} from {server.name} differs")

        def problem() -> str | None:
            status, body = self._cluster.request(server, "GET", f"/v2/{NAME}/blobs/sha256:{self.digest}")
            if status == 200 and hashlib.sha256(body).hexdigest() != self.digest:
                raise Failure(f"{server.name} served a damaged image")
            return None if status == 200 else str(body)

        wait_for(f"image from {server.name}", problem)

    def _read(self) -> bytes:
        with closing(sqlite3.connect(self._file)) as database:
            return bytes(database.execute("SELECT * FROM bulk").fetchone()[0])


class StorageFaults:
    """Each fault returns the machines whose pods may be replaced because of it."""

    def __init__(self, cluster: Cluster, health: Health, load: Load, bank: Bank, dice: random.Random) -> None:
        self.cluster, self.health, self.load, self.bank, self.dice = cluster, health, load, bank, dice
        self.bulk = BulkData(cluster)

    def all(self) -> dict[str, Callable[[], list[Machine]]]:
        return {
            "damaged blocks": self.damaged_blocks,
            "damaged log": self.damaged_log,
            "full disk": self.full_disk,
            "slow link": self.slow_link,
        }

    def damaged_blocks(self) -> list[Machine]:
        victim, other = self.dice.sample(self.cluster.servers, 2)
        self.bulk.check(victim)
        files = [victim.directory / "images" / "blobs" / "sha256" / self.bulk.digest]
        for file in (victim.directory / "data-log" / "store" / "files").glob("?" * 32):
            with suppress(FileNotFoundError), file.open("rb") as opened:
                start = opened.read(16384)
                if b"accounts" in start or self.bulk.content[:16] in start:
                    files.append(file)
        if len(files) < 3:
            raise Failure(f"{victim.name} lacks the file of a database: {files}")
        intact = {file: file.read_bytes() for file in files}
        for file in files:
            self._damage(file)
        self._kill_when_allowed(other)
        for file, before in intact.items():
            # The bank's file keeps changing.
            if b"accounts" not in before[:16384] and file.read_bytes() != before:
                raise Failure(f"{file} was read, but not repaired")
        return [other]

    def damaged_log(self) -> list[Machine]:
        victim, other = self.dice.sample(self.cluster.servers, 2)
        self._kill_when_allowed(victim)
        snapshots = list((victim.directory / "data-log" / "store" / "snapshots").glob("*.snapshot"))
        if not snapshots:
            raise Failure(f"{victim.name} has no snapshot of the data log")
        for file in snapshots:
            self._damage(file)
        self.cluster.start(victim, self.cluster.binary)
        self._kill_when_allowed(other)
        return [victim, other]

    def full_disk(self) -> list[Machine]:
        victim = self.cluster.with_own_disk
        other = self.dice.choice([one for one in self.cluster.servers if one is not victim])
        filler = victim.directory / "filler"
        for _ in range(UNREPORTED_MAX + 7):
            # Again, because the server frees space.
            fill(filler)
            time.sleep(1)
        if not any(failure.startswith(f"Server {victim.name}:") for failure in self.health.failures()):
            raise Failure(f"the status does not report the full disk of {victim.name}")
        if self.health.objection(other) is None:
            self.health.stop(other, signal.SIGKILL)
            filler.unlink()
            self.check_running_servers()
        else:
            filler.unlink()
            self._kill_when_allowed(other)
        return [victim, other]

    def slow_link(self) -> list[Machine]:
        """A rolling restart, in which the first server returns far behind."""
        victim, other, third = self.dice.sample(self.cluster.servers, 3)
        self._kill_when_allowed(victim)
        self.bulk.replace(other, DATABASE_MIB)
        for source in [other, third]:
            self.cluster.network.set_rate(source.host, victim.host, LINK_BYTES_PER_SECOND)
        self.cluster.start(victim, self.cluster.binary)
        self._kill_when_allowed(other)
        return [victim, other]

    def check_running_servers(self) -> None:
        """Fails unless each of them serves all that was acknowledged."""
        running = [server for server in self.cluster.servers if server.process is not None]
        self.load.check_writes(running)
        for server in running:
            self.bank.wait_until_applied(server)
            self.bulk.check(server)

    def _kill_when_allowed(self, server: Machine) -> None:
        wait_for(f"permission to stop {server.name}", lambda: self.health.objection(server))
        self.health.stop(server, signal.SIGKILL)
        self.check_running_servers()

    def _damage(self, file: Path) -> None:
        with file.open("r+b") as opened:
            offset = int(self.dice.random() * (file.stat().st_size - 4))
            os.pwrite(opened.fileno(), bytes(byte ^ 0xFF for byte in os.pread(opened.fileno(), 4, offset)), offset)


def fill(file: Path) -> None:
    """Grows a file until its file system has no free block."""
    with file.open("ab") as opened:
        step = 1 << 30
        while step >= 4096:
            try:
                os.posix_fallocate(opened.fileno(), file.stat().st_size, step)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                step //= 2
