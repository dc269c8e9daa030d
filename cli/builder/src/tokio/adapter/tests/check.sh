#!/bin/sh
# Runs rustfmt and clippy on the adapter, and the unit tests of its build. The end-to-end tests compile the overlay.
set -eu
cd "$(dirname "$0")/.."
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
rustfmt --check --edition 2024 build/main.rs runtime/lib.rs overlay/*.rs
clippy-driver -D warnings --edition 2024 --target wasm32-wasip2 --crate-type lib --emit metadata --out-dir "$out" runtime/lib.rs
clippy-driver -D warnings --edition 2021 --test -o "$out/tests" build/main.rs
"$out/tests" --quiet
