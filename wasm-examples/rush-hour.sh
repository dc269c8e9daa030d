#!/bin/sh
# Builds the cookie shop and Euston, and shows pods and nodes following a rush of customers. Needs Python 3.
#
#   [EUSTON=BINARY] wasm-examples/rush-hour.sh [ARGS OF euston dev...]
#
# With EUSTON, a path or a command on PATH, it runs that binary and builds only the guests.
set -eu
euston=
if [ -n "${EUSTON:-}" ]; then
    euston=$(command -v -- "$EUSTON") || euston=$EUSTON
    case $euston in /*) ;; *) euston=$PWD/$euston ;; esac
    if [ ! -f "$euston" ] || [ ! -x "$euston" ]; then
        echo "error: EUSTON=$EUSTON is neither an executable file nor a command on PATH" >&2
        exit 2
    fi
fi
cd "$(dirname "$0")/.."

wasm-examples/build.sh backend frontend
if [ -z "$euston" ]; then
    # The same command as in shop.sh, which gives the reason.
    cargo build --locked --workspace --bin euston
    euston=${CARGO_TARGET_DIR:-target}/debug/euston
fi
exec python3 wasm-examples/rush_hour.py "$euston" "$@"
