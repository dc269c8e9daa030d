"""The part of the adapter that runs in the sandbox. A handler starts in `handler.main`, and a process in `process.main`."""

import importlib.util
import sys

# componentize-py generates this module from process.wit.
IS_PROCESS = importlib.util.find_spec("euston_wit") is not None

if sys.platform == "wasi":
    # A sandbox cannot keep bytecode, and the build must not write into the toolchain.
    sys.dont_write_bytecode = True
    # Before the standard library looks for them.
    if IS_PROCESS:
        importlib.import_module(".process.unix", __name__).install()
        sys.modules["_ssl"] = importlib.import_module(".process.tls", __name__)
    else:
        sys.modules["ssl"] = importlib.import_module(".handler.ssl", __name__)
