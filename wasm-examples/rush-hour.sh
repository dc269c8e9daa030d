#!/bin/sh
# Builds the cookie shop and Euston, and shows pods and nodes following a rush of customers. Needs Python 3.
#
#   wasm-examples/rush-hour.sh [ARGS OF euston dev...]
set -eu
cd "$(dirname "$0")/.."

wasm-examples/build.sh backend frontend
# The same command as in shop.sh, which gives the reason.
cargo build --locked --workspace --bin euston
exec python3 wasm-examples/rush_hour.py "${CARGO_TARGET_DIR:-target}/debug/euston" "$@"
