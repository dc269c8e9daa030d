"""Starts a `euston server`, a `euston agent` or a `wasmtime serve` for one benchmark."""

import os
import re
import signal
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from measure import free_port, started, until
from run import Cluster

GUESTS = Path(__file__).resolve().parents[3] / "wasm-examples/dist"
REUSED = 128
TUNED = ["-Opooling-allocator=y", "-Opooling-pagemap-scan=y", "-Opooling-memory-keep-resident=16777216", "-Opooling-table-keep-resident=1048576"]
START_SECONDS = 2
AGENT_NAME, AGENT_ADDRESS = "entry", "127.0.0.2"


def absolute(text: str) -> Path:
    return Path(text).resolve()


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """Also prepares the environment, and lets SIGTERM end the servers as Ctrl-C does."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ.pop("RUST_BACKTRACE", None)
    with tempfile.TemporaryDirectory(prefix="euston-bench-") as scratch:
        os.environ["XDG_RUNTIME_DIR"] = scratch
        yield Path(scratch)


def node_flags(address: str, gateway: int | None) -> list[str]:
    return [f"--address={address}", "--eviction-hard=", f"--ingress-http={gateway or 'off'}", "--ingress-https=off"]


@contextmanager
def euston_server(euston: Path, scratch: Path, gateway: int | None = None) -> Iterator[Cluster]:
    data = Path(tempfile.mkdtemp(dir=scratch))
    ports = [f"--{name}-port={free_port()}" for name in ("api", "agent", "peer")]
    with started([euston, "server", "--data-dir", data, *ports, *node_flags("127.0.0.1", gateway)], scratch) as pid:
        until("the cluster has a kubeconfig", (data / "kubeconfig").exists, 0.1)
        time.sleep(START_SECONDS)
        yield Cluster(euston, scratch, data / "kubeconfig", pid)


@contextmanager
def euston_agent(cluster: Cluster, gateway: int | None) -> Iterator[None]:
    """Starts a second node, without waiting for it."""
    server = re.findall(r"https://[\d.:]+", cluster.kubeconfig.read_text())[0]
    join = [f"--server={server}", f"--token={cluster.kubeconfig.parent}/tokens/agent"]
    own = [f"--name={AGENT_NAME}", f"--data-dir={tempfile.mkdtemp(dir=cluster.project)}", f"--agent-port={free_port()}"]
    with started([cluster.euston, "agent", *join, *own, *node_flags(AGENT_ADDRESS, gateway)], cluster.project):
        yield


@contextmanager
def wasmtime_server(wasmtime: Path, guest: str, scratch: Path, *flags: str) -> Iterator[tuple[int, int]]:
    """Yields the process ID and the port. It is tuned, and reuses instances."""
    port = free_port()
    options = ["-Scli", "-Ccache=n", f"--addr=127.0.0.1:{port}", f"--max-instance-reuse-count={REUSED}", *TUNED, *flags]
    with started([wasmtime, "serve", *options, GUESTS / f"{guest}.wasm"], scratch) as pid:
        time.sleep(START_SECONDS)
        yield pid, port
