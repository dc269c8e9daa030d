#!/bin/sh
# Writes the adapter's `_extension` module. The result is committed, so that a project in pure Python needs no compiler.
set -eu

cd -- "$(dirname -- "$0")"
export CARGO_TARGET_DIR="$PWD/../../../../../target/python-extension"
export CARGO_ENCODED_RUSTFLAGS="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo"
cargo build --locked --release --target wasm32-wasip2
"$(rustc --print target-libdir)/../bin/rust-lld" -flavor wasm --shared --experimental-pic --unresolved-symbols=import-dynamic \
    --strip-all -Bsymbolic --no-export-dynamic --export=PyInit__extension \
    "$CARGO_TARGET_DIR/wasm32-wasip2/release/libeuston_python_extension.a" -o ../adapter/euston_guest/_extension.cpython-314-wasm32-wasi.so
chmod -x ../adapter/euston_guest/_extension.*.so
