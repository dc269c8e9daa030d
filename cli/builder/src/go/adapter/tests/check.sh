#!/bin/sh
# Runs gofmt, go vet and the unit tests of the adapter, and compares imports.wasm with its source. Needs tests/fetch-tools.sh.
set -eu
adapter=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
cd "$adapter/../../../../.."
"$adapter/tests/imports.sh" --verify
fetched=$PWD/target/tools/frameworks/go
while IFS= read -r setting; do
    export "${setting?}"
done <"$fetched/env"

unformatted=$(gofmt -l cli/builder/src/go tests/frameworks/go)
if [ -n "$unformatted" ]; then
    echo "run gofmt -w on $unformatted" >&2
    exit 1
fi
go -C "$adapter" vet ./...
go -C "$adapter" test -vet=off ./...
go -C "$adapter/../template" vet .
go -C tests/frameworks/go vet ./download ./hello
go -C "$fetched/module" vet ./front ./probe
cd "$adapter"
# Addresses from the host are integers, and some edits return before the original code.
sh build.sh -vet -- -unsafeptr=false -unreachable=false runtime syscall os os/signal net ./sqlite
