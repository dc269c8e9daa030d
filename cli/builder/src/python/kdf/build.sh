#!/bin/sh
# Writes the adapter's `_kdf` extension. The result is committed, so that a project in pure Python needs no compiler.
set -eu

cd -- "$(dirname -- "$0")"
export CARGO_TARGET_DIR="$PWD/../../../../../target/python-kdf"
export CARGO_ENCODED_RUSTFLAGS="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo"
cargo build --locked --release --target wasm32-wasip2
"$(rustc --print target-libdir)/../bin/rust-lld" -flavor wasm --shared --experimental-pic --unresolved-symbols=import-dynamic \
    --strip-all -Bsymbolic --no-export-dynamic --export=PyInit__kdf \
    "$CARGO_TARGET_DIR/wasm32-wasip2/release/libeuston_python_kdf.a" -o ../adapter/euston_guest/_kdf.cpython-314-wasm32-wasi.so
chmod -x ../adapter/euston_guest/_kdf.*.so
