#!/bin/sh
# The cookie shop on a cluster of its own: builds the guests and Euston, starts a cluster in one
# process, pushes the images, applies shop.yaml, and prints how to reach it. Ctrl-C ends it.
#
#   [EUSTON=BINARY] wasm-examples/shop.sh [ARGS OF euston dev...]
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

wasm-examples/build.sh backend frontend packer
if [ -z "$euston" ]; then
    # Built and then run by itself, so that Ctrl-C reaches Euston and not cargo. With --workspace, dependencies have the
    # features that tests use, so tests/run.sh reuses this build.
    cargo build --locked --workspace --bin euston
    euston=${CARGO_TARGET_DIR:-target}/debug/euston
fi
exec "$euston" dev \
    --image backend:v1=wasm-examples/dist/backend.wasm \
    --image frontend:v1=wasm-examples/dist/frontend.wasm \
    --image packer:v1=wasm-examples/dist/packer.wasm \
    -f wasm-examples/shop.yaml "$@"
