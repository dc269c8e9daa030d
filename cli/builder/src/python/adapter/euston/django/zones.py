"""A time zone's offsets as SQL."""

from __future__ import annotations

import bisect
import datetime
import functools
import zoneinfo

# The years 1900 to 2099. No two changes of a zone that undo each other are closer than the step.
FIRST, LAST, STEP = -2_208_988_800, 4_102_444_800, 6 * 86_400
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.timezone.utc)


@functools.lru_cache(maxsize=32)
def offset_template(name: str) -> str:
    """The seconds by which the zone is ahead of UTC at the Unix time {0}."""
    zone = zoneinfo.ZoneInfo(name)

    def offset(moment: int) -> int:
        return int(((EPOCH + datetime.timedelta(0, moment)).astimezone(zone).utcoffset() or datetime.timedelta()).total_seconds())

    changes = [(FIRST, offset(FIRST))]
    for end in range(FIRST, LAST, STEP):
        while offset(end) != changes[-1][1]:
            start = max(end - STEP, changes[-1][0])
            moment = start + bisect.bisect_left(range(start, end), True, key=lambda moment: offset(moment) != changes[-1][1])
            changes.append((moment, offset(moment)))
    return f"(SELECT {search(changes)} FROM (SELECT {{0}} AS t))"


def search(changes: list[tuple[int, int]]) -> str:
    middle = len(changes) // 2
    return f"iif(t<{changes[middle][0]},{search(changes[:middle])},{search(changes[middle:])})" if middle else str(changes[0][1])
