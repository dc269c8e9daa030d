#!/bin/sh
# Fetches the crates of the Rust template, which the quick start's test builds offline.
# Those that the example guests have keep their versions, so that they are compiled once.
set -eu
root=$(CDPATH='' cd -- "$(dirname -- "$0")/../../.." && pwd)
mkdir -p "$root/target/tools"
project=$(mktemp -d "$root/target/tools/rust-template.XXXXXX")
trap 'rm -rf "$project"' EXIT
cp -R "$root/cli/builder/src/rust/template/Cargo.toml" "$root/cli/builder/src/rust/template/src" "$root/wasm-examples/Cargo.lock" "$project"
cargo fetch --quiet --manifest-path "$project/Cargo.toml"
