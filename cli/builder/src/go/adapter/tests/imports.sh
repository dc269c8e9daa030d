#!/bin/sh
# Writes build/imports.wasm from build/imports.wit. It uses the jco of the TypeScript adapter's toolchain.
#
#   imports.sh --verify   writes nothing, and fails unless the committed file has the same bytes
set -eu
if [ "${*:---verify}" != --verify ]; then
    echo "usage: imports.sh [--verify]" >&2
    exit 2
fi
build=$(CDPATH='' cd -- "$(dirname -- "$0")/../build" && pwd)
cd "$build/../../../../../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fetched=$PWD/target/tools/frameworks/typescript
toolchain=$(EUSTON_CACHE=$fetched/cache npm_config_cache=$fetched/npm node --input-type=module -e '
    import { installToolchain } from "./cli/builder/src/typescript/adapter/build/install.mjs";
    console.log(installToolchain());')
wasi=$(cargo metadata --quiet --locked --format-version 1 --filter-platform host-tuple | grep -o '[^"]*/wasmtime-wasi-[0-9.]*/' | head -n 1)
mkdir -p "$work/wit/deps"
cp "$wasi"src/p2/wit/deps/*.wit node/sandbox/wit/ciphers.wit node/sandbox/wit/files.wit node/sandbox/wit/process.wit node/sandbox/wit/databases/deps/spin-sqlite-3.wit "$work/wit/deps"
cp "$build/imports.wit" "$work/wit"
printf '\0asm\1\0\0\0' >"$work/empty.wasm"
"$toolchain/node_modules/.bin/jco" embed "$work/empty.wasm" --wit "$work/wit" -o "$work/imports.wasm"

if [ $# = 0 ]; then
    cp "$work/imports.wasm" "$build"
elif ! cmp -s "$work/imports.wasm" "$build/imports.wasm"; then
    echo "imports.wasm differs from its source; run $0" >&2
    exit 1
fi
