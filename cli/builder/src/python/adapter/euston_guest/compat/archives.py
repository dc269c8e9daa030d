"""Corrections of `tarfile`."""

import contextlib
from typing import Any


def patch_tarfile(module: Any) -> None:
    chown, seek = module.TarFile.chown, module._Stream.seek

    def try_chown(*args: Any, **options: Any) -> None:
        """Here even root cannot give a file away, and after that error tarfile would silently omit the mode and the time."""
        with contextlib.suppress(module.ExtractError):
            chown(*args, **options)

    def seek_until_end(stream: Any, pos: int = 0) -> Any:
        """CPython 3.14.0 keeps reading after the end of a stream, so a header with a huge size would occupy the process for ever (gh-151981)."""
        while pos - stream.pos > stream.bufsize:
            if not stream.read(stream.bufsize):
                return stream.pos
        return seek(stream, pos)

    module.TarFile.chown, module._Stream.seek = try_chown, seek_until_end


PATCHES = {"tarfile": patch_tarfile}
