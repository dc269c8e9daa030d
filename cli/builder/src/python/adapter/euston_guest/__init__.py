"""The part of the adapter that runs in the sandbox. Only `host` and `main` use WIT bindings."""

import sys

if sys.platform == "wasi":
    # A sandbox cannot keep bytecode, and the build must not write into the toolchain.
    sys.dont_write_bytecode = True
    from . import ssl

    # Before the standard library looks for it.
    sys.modules["ssl"] = ssl
