"""Prints local times around transitions: first for the process's TZ, then for other values."""

import email.utils
import os
import time
from datetime import date, datetime

ZONES = ["Europe/Berlin", ":America/New_York", "Australia/Lord_Howe", "/usr/share/zoneinfo/Asia/Kolkata", "EST5EDT,M3.2.0,M11.1.0", "<+03>-3", "UTC", ""]
STAMPS = [86_400, 1711846799, 1711846800, 1729989000, 1729992600, 1730613600, 1719790200, 4118000000]


def show() -> None:
    print(time.tzname, time.timezone, time.altzone, time.daylight, abs(datetime.now().timestamp() - time.time()) < 60)
    for stamp in STAMPS:
        moment, parts = datetime.fromtimestamp(stamp), time.localtime(stamp)
        print(repr(moment), moment.timestamp(), moment.astimezone(), date.fromtimestamp(stamp), time.ctime(stamp), time.mktime(parts))
        print(time.strftime("%c %z %Z %s", parts), email.utils.formatdate(stamp, localtime=True))
    skipped = datetime(2024, 3, 31, 2, 30)
    print(skipped.timestamp(), datetime(2024, 7, 1).strftime("%s"), time.mktime((2024, 7, 1, 0, 0, 0, 0, 0, 0)))
    print(time.strftime("%Z", tuple(time.localtime(1719790200))))


show()
for zone in ZONES:
    os.environ["TZ"] = zone
    time.tzset()
    show()
