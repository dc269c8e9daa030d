"""The imports of process.wit. They trap on an argument of the wrong type or range, and during the build."""

from euston_wit.imports import euston_files_unix_0_1_0 as files
from euston_wit.imports import euston_process_readiness_0_1_0 as readiness
from euston_wit.imports import euston_process_server_0_1_0 as server
from euston_wit.imports import euston_process_signals_0_1_0 as signals
from euston_wit.imports import euston_process_terminal_0_1_0 as terminal
from euston_wit.imports import euston_process_tls_0_1_0 as tls
from euston_wit.imports.wasi_cli_exit_0_2_12 import exit_with_code

__all__ = ["exit_with_code", "files", "readiness", "server", "signals", "terminal", "tls"]
