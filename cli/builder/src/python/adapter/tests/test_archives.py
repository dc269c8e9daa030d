"""The corrections of `tarfile`."""

import importlib.util
import io

import pytest
from euston_guest.compat.archives import patch_tarfile


@pytest.fixture
def tarfile():
    spec = importlib.util.find_spec("tarfile")
    spec.loader.exec_module(module := importlib.util.module_from_spec(spec))
    patch_tarfile(module)
    return module


class Upload(io.BytesIO):
    reads_at_end = 0

    def read(self, size):
        data = super().read(size)
        self.reads_at_end += not data
        assert self.reads_at_end < 100, "the reader does not stop"
        return data


def test_a_stream_that_ends_inside_a_huge_member_is_an_error(tarfile):
    member = tarfile.TarInfo("huge")
    member.size = 1 << 60
    with tarfile.open(fileobj=Upload(member.tobuf()), mode="r|") as archive, pytest.raises(tarfile.ReadError, match="unexpected end"):
        archive.getmembers()


def test_members_of_a_stream_can_be_skipped(tarfile):
    sizes, data = [0, 1, tarfile.RECORDSIZE, tarfile.RECORDSIZE + 1, 50_000, 1], io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as archive:
        for size in sizes:
            member = tarfile.TarInfo(str(size))
            member.size = size
            archive.addfile(member, io.BytesIO(b"x" * size))
    with tarfile.open(fileobj=Upload(data.getvalue()), mode="r|") as archive:
        assert [member.size for member in archive] == sizes
