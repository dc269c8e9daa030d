#!/bin/sh
# Writes build/imports.wasm from build/imports.wit. Needs `tests/fetch-toolchains.sh javascript`, for jco.
set -eu
build=$(CDPATH='' cd -- "$(dirname -- "$0")/../build" && pwd)
cd "$build/../../../../../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

wasi=$(cargo metadata --format-version 1 --filter-platform host-tuple | grep -o '[^"]*/wasmtime-wasi-[0-9.]*/' | head -n 1)
mkdir -p "$work/wit/deps"
cp "$wasi"src/p2/wit/deps/*.wit node/sandbox/wit/process.wit node/sandbox/wit/databases/deps/spin-sqlite-3.wit "$work/wit/deps"
cp "$build/imports.wit" "$work/wit"
printf '\0asm\1\0\0\0' >"$work/empty.wasm"
target/tools/toolchains/node/node_modules/.bin/jco embed "$work/empty.wasm" --wit "$work/wit" -o "$build/imports.wasm"
