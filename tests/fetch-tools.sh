#!/bin/sh
# Fetches every tool of `tests/run.sh --all` into target/tools, and builds the guests that are not written in Rust.
# After a failure it continues with the other tools, and exits with 1.
set -eu
cd "$(dirname "$0")/.."

status=0
prepare() {
    echo "--- $*"
    timeout --foreground 2400 "$@" && return
    echo "FAILED $*" >&2
    status=1
}

for tool in nextest kubectl etcd databases clients s3 pebble oidc prometheus browser; do
    prepare "tests/fetch-$tool.sh"
done
prepare tests/fetch-toolchains.sh all
prepare wasm-examples/languages/build.sh c go assemblyscript javascript python spin_python
prepare tests/frameworks/rust/fetch.sh
for language in python typescript; do
    prepare "tests/frameworks/$language/fetch.sh" "$PWD/target/tools/frameworks/$language"
done
exit "$status"
