#!/bin/sh
# Compares the committed modules with their source, and runs clippy.
set -eu
CDPATH='' cd -- "$(dirname -- "$0")"
./build.sh --verify
cargo clippy --quiet --locked --target wasm32-wasip2 --target-dir ../../../../../target/python-extension -- -D warnings
