#!/bin/sh
# Compiles the adapter's `_extension` module. The result is committed, so that a project in pure Python needs no compiler.
#
#   build.sh            writes it
#   build.sh --verify   compiles it, and fails unless the committed one has the same bytes
set -eu
CDPATH='' cd -- "$(dirname -- "$0")"

# The bytes depend on the compiler, and on its host, which is x86-64 Linux.
rust=1.95.0
target=wasm32-wasip2
committed=../adapter/euston_guest/_extension.cpython-314-wasm32-wasi.so
out=../../../../../target/python-extension

fail() {
    echo "$*" >&2
    exit 1
}

compile() {
    if ! rustc --version | grep -qF "rustc $rust "; then
        rustup toolchain install "$rust" --profile minimal --target "$target"
        export RUSTUP_TOOLCHAIN="$rust"
    fi
    # Even an empty wrapper changes the symbols' hashes, and so the order of the functions.
    unset RUSTC_WORKSPACE_WRAPPER
    CARGO_INCREMENTAL=0 CARGO_ENCODED_RUSTFLAGS="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo" \
        cargo build --quiet --locked --release --target "$target" --target-dir "$out"
    "$(rustc --print target-libdir)/../bin/rust-lld" -flavor wasm --shared --experimental-pic --unresolved-symbols=import-dynamic \
        --strip-all -Bsymbolic --no-export-dynamic --export=PyInit__extension \
        "$out/$target/release/libeuston_python_extension.a" -o "$out/extension.so"
}

case $* in
'')
    compile
    install -m 644 "$out/extension.so" "$committed"
    ;;
--verify)
    compile
    cmp -s "$out/extension.so" "$committed" || fail "${committed##*/} differs from its source; run $PWD/build.sh"
    ;;
*) fail "usage: build.sh [--verify]" ;;
esac
