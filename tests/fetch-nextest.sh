#!/bin/sh
# Installs cargo-nextest into target/tools/nextest, unless Cargo finds one.
set -eu
cd "$(dirname "$0")/.."

version=0.9.132
dir=$PWD/target/tools/nextest
PATH=$PATH:$dir/bin
cargo nextest --version >/dev/null 2>&1 && exit

# conda-forge has a binary; building one takes minutes.
command -v micromamba >/dev/null && micromamba create -qy -p "$dir" -c conda-forge "cargo-nextest=$version" && exit
unset RUSTC_WORKSPACE_WRAPPER CARGO_TARGET_DIR
cargo install --locked --debug --root "$dir" --version "$version" cargo-nextest
