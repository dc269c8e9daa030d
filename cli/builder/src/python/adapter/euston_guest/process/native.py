"""The adapter's compiled module, with the functions for threads, pipes and the node's tokens."""

import importlib

from ..extension import extension
from .unix.node import MODULE

# The tokens of `euston:process/readiness`, besides the IDs of requests. An event loop takes those from UPGRADE on.
STOP, UPGRADE, ACCEPT = 1, 0x1FFF_FFFF, 0x2000_0000
STATEMENTS = range(2, UPGRADE)

NATIVE = extension()
NATIVE.use_threads(MODULE.thread_functions(), vars(importlib.import_module("importlib._bootstrap"))["_module_locks"])
