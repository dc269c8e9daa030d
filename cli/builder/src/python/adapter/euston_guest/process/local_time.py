"""`time.tzset`, which WASI lacks."""

import os
import time

from .. import phase
from ..extension import extension

ZONES = "/usr/share/zoneinfo"
FILE_BYTES_MAX = 1 << 20
YEAR_SECONDS = 31_557_600


def definition(name: str) -> bytes:
    """The zone's file, or else the name itself, which may be a POSIX rule."""
    if name in ("", "UTC"):
        return b"UTC0"
    try:
        with open(os.path.join(os.environ.get("TZDIR") or ZONES, name), "rb") as file:
            return file.read(FILE_BYTES_MAX)
    except OSError:
        return os.fsencode(name)


def tzset() -> None:
    if name := os.environ.get("TZ", "").removeprefix(":"):
        phase.require_sandbox("sets the time zone")
    if not extension().set_zone(definition(name)):
        phase.warn(f"local time is UTC, because TZ={name!r} is neither a known time zone nor a complete POSIX rule")
    january = time.time() // YEAR_SECONDS * YEAR_SECONDS
    winter, summer = sorted(map(time.localtime, (january, january + YEAR_SECONDS / 2)), key=lambda one: one.tm_gmtoff)
    time.timezone, time.altzone = -winter.tm_gmtoff, -summer.tm_gmtoff
    time.daylight, time.tzname = int(time.timezone != time.altzone), (winter.tm_zone, summer.tm_zone)
