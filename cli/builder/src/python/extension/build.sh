#!/bin/sh
# Compiles the adapter's modules `_extension` and `_node`. They are committed, so that a project in pure Python needs no compiler.
#
#   build.sh            writes them
#   build.sh --verify   compiles them, and fails unless the committed ones have the same bytes
set -eu
CDPATH='' cd -- "$(dirname -- "$0")"

# The bytes depend on the compiler, and on its host, which is x86-64 Linux.
rust=1.95.0
target=wasm32-wasip2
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
}

# link_module NAME [FLAG]. The linker keeps only what the module uses, so `_extension` does not import euston:files.
link_module() {
    name=$1
    shift
    "$(rustc --print target-libdir)/../bin/rust-lld" -flavor wasm --shared --experimental-pic --unresolved-symbols=import-dynamic \
        --strip-all -Bsymbolic --no-export-dynamic --export="PyInit_$name" "$@" \
        "$out/$target/release/libeuston_python_extension.a" -o "$out/$name.so"
    committed=../adapter/euston_guest/$name.cpython-314-wasm32-wasi.so
    if [ "$action" = --verify ]; then
        cmp -s "$out/$name.so" "$committed" || fail "${committed##*/} differs from its source; run $PWD/build.sh"
    else
        install -m 644 "$out/$name.so" "$committed"
    fi
}

action=$*
case $action in
'' | --verify) ;;
*) fail "usage: build.sh [--verify]" ;;
esac
compile
link_module _extension --export=cabi_import_realloc
link_module _node --export=cabi_import_realloc
