"""Downloads with py-rattler from a channel on loopback."""

import hashlib
import io
import signal
import socket
import tarfile

import pytest
from euston_build.native import conda
from euston_build.system import BuildError

PACKAGE = "noarch/tool-1-0.tar.bz2"


@pytest.fixture
def lock(home, index, monkeypatch):
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w:bz2") as archive:
        archive.addfile(tarfile.TarInfo("bin/tool"))
    index.files[f"/simple/{PACKAGE}"] = content.getvalue()
    # The tests' own environment has py-rattler.
    monkeypatch.setattr(conda.tools, "directory", lambda: home)
    monkeypatch.setattr(conda, "CHANNEL", index.url)
    monkeypatch.delenv("EUSTON_CONDA_CHANNEL", raising=False)
    return {PACKAGE: hashlib.sha256(content.getvalue()).hexdigest()}


def test_the_client_installs_only_the_locked_bytes(home, lock, monkeypatch):
    monkeypatch.delattr(conda, "download")
    with pytest.raises(BuildError, match="does not have the SHA-256 that its lock lists"):
        conda.unpack({PACKAGE: "0" * 64}, home / "prefix")
    assert not (home / "prefix").exists()
    conda.unpack(lock, home / "prefix")
    assert (home / "prefix/bin/tool").is_file()


def test_the_second_attempt_names_the_cause_and_has_the_settings_of_pip(home, index, lock, monkeypatch):
    monkeypatch.setattr(conda, "CHANNEL", f"{index.origin}/simple")
    with pytest.raises(BuildError, match="401.*\n  EUSTON_CONDA_CHANNEL"):
        conda.unpack(lock, home / "prefix")
    monkeypatch.setenv("PIP_INDEX_URL", index.url)
    conda.unpack(lock, home / "prefix")
    assert (home / "prefix/bin/tool").is_file()


def test_a_stalled_download_ends(home, lock, monkeypatch):
    monkeypatch.setattr("euston_build.system.command_seconds_max", 30)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        result = conda.client("download", f"http://127.0.0.1:{silent.getsockname()[1]}/channel", PACKAGE, home / "archive", "1")
    assert result.returncode == -signal.SIGALRM
