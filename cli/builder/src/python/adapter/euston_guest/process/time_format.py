"""The directives of `strftime` that glibc has. WASI's libc returns no text at all for a format with one that it lacks."""

import re
import time
from typing import Any

DIRECTIVE = re.compile(r"%([-_0^#]*)(\d*[EO]?)(.?)", re.DOTALL)
KNOWN = frozenset("aAbBcCdDeFgGhHIjmMnprRsStTuUVwWxXyYzZ%")
HOURS = {"k": "H", "l": "I"}
of_libc = time.strftime


def strftime(pattern: str, /, *moment: Any) -> str:
    moment = moment or (time.localtime(),)

    def replace(directive: re.Match[str]) -> str:
        flags, modifiers, letter = directive.groups()
        padding = flags.replace("^", "")
        if letter == "P":
            return of_libc("%p", *moment).lower()
        # libc takes the zone from the value, which a plain tuple and that of a datetime lack.
        if letter == "s":
            return str(int(time.mktime(*moment)))
        if letter == "Z" and not getattr(moment[0], "tm_zone", None):
            return "" if moment[0][-1] < 0 else time.tzname[moment[0][-1] > 0]
        if letter in HOURS:
            letter, padding = HOURS[letter], padding or "_"
        if letter not in KNOWN:
            return directive[0].replace("%", "%%")
        if "#" in flags or len(padding) > 1:
            raise ValueError(f"strftime does not support {directive[0]} on Euston")
        plain = f"%{padding}{modifiers}{letter}"
        return of_libc(plain, *moment).upper().replace("%", "%%") if "^" in flags else plain

    return of_libc(DIRECTIVE.sub(replace, pattern), *moment)
