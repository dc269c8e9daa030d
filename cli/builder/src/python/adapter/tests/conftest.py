"""A package index on loopback, and a user without settings."""

import base64
import hashlib
import io
import os
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest


def source_package(name: str, version: str, pyproject: str) -> bytes:
    content, member = io.BytesIO(), tarfile.TarInfo(f"{name}-{version}/pyproject.toml")
    member.size = len(pyproject.encode())
    with tarfile.open(fileobj=content, mode="w:gz") as archive:
        archive.addfile(member, io.BytesIO(pyproject.encode()))
    return content.getvalue()


class Index(ThreadingHTTPServer):
    """Requires the password in `url`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.origin = f"http://127.0.0.1:{self.server_port}"
        self.url = f"http://user:p%40ss@127.0.0.1:{self.server_port}/simple"
        self.files: dict[str, bytes] = {}

    def add(self, name: str, code: str = "", metadata: str = "", version: str = "1", native: bool = False, pyproject: str | None = None) -> str:
        """Publishes a wheel, and with `pyproject` a source package. Returns the wheel's line for a lock file."""
        tag = "cp39-abi3-manylinux_2_17_x86_64" if native else "py3-none-any"
        content, path, info = io.BytesIO(), f"/{name}-{version}-{tag}.whl", f"{name}-{version}.dist-info"
        with zipfile.ZipFile(content, "w") as wheel:
            wheel.writestr(f"{name}.py", code)
            if native:
                wheel.writestr("_core.abi3.so", "")
            wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{metadata}")
            wheel.writestr(f"{info}/WHEEL", f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n")
            wheel.writestr(f"{info}/RECORD", "")
        digest = hashlib.sha256(content.getvalue()).hexdigest()
        links = [link for link in self.files.get(f"/simple/{name}/", b"").splitlines() if path.encode() not in link]
        if pyproject is not None:
            file = f"{name}-{version}.tar.gz"
            self.files[f"/{file}"] = source = source_package(name, version, pyproject)
            links.append(f'<a href="/{file}#sha256={hashlib.sha256(source).hexdigest()}">{file}</a>'.encode())
        self.files |= {path: content.getvalue(), f"/simple/{name}/": b"\n".join([*links, f'<a href="{path}#sha256={digest}">{path[1:]}</a>'.encode()])}
        return f"{name}=={version} --hash=sha256:{digest}\n"

    def stop(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    server: Index

    def do_GET(self) -> None:
        is_allowed = self.headers["Authorization"] == f"Basic {base64.b64encode(b'user:p@ss').decode()}"
        body = self.server.files.get(self.path, b"") if is_allowed else b""
        self.send_response(200 if body else 404 if is_allowed else 401)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(body)))
        if body and self.path.endswith(".whl"):
            self.send_header("Cache-Control", "max-age=3600")
        self.end_headers()
        self.wfile.write(body if self.command == "GET" else b"")

    do_HEAD = do_GET

    def log_message(self, format: str, *args: object) -> None:
        """Tests read the standard error."""


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The working directory is `project` in it."""
    for name in list(os.environ):
        if name.startswith(("PIP_", "UV_", "XDG_", "SSL_", "NETRC", "EUSTON_PACKAGES")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("EUSTON_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr("euston_build.mirror.ETC", tmp_path / "etc")
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return tmp_path


@pytest.fixture
def index(home: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Index]:
    server = Index()
    # A tool that ignores the mirror fails at this proxy, and reaches no other host.
    for name, value in {"HTTPS_PROXY": server.origin, "https_proxy": server.origin, "PIP_RETRIES": "0", "UV_HTTP_RETRIES": "0"}.items():
        monkeypatch.setenv(name, value)
    threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
    yield server
    server.stop()
