#!/usr/bin/env bash
# Builds `hello` with the adapter into DIRECTORY, and writes the variables for further builds to DIRECTORY/env.
#
#   tests/frameworks/tokio/fetch.sh DIRECTORY [--extended]      also the other services: natively, and with older and the newest crates
set -euo pipefail
here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
mkdir -p "$1"
out=$(CDPATH='' cd -- "$1" && pwd)

variables=("EUSTON_CACHE=$out/cache" "CARGO_TARGET_DIR=$out/target" CARGO_PROFILE_RELEASE_OPT_LEVEL=0)
export "${variables[@]}" CARGO_TERM_QUIET=true
unset RUSTC_WORKSPACE_WRAPPER
rm -f "$out/env" "$out"/probe*.wasm
rustc --edition 2021 -o "$out/build" "$here/../../../cli/builder/src/tokio/adapter/build/main.rs"

enter_copy() {
    mkdir -p "$out/project"
    cd "$out/project"
    rm -rf hello service
    cp -Rp "$here"/{Cargo.toml,Cargo.lock,hello,service} .
}

# build BINARY [SUFFIX]
build() {
    "$out/build" "$1"
    cp .euston/build/app.wasm "$out/$1${2:-}.wasm"
}

enter_copy
build hello

if [[ ${2:-} == --extended ]]; then
    build backend
    build probe
    cargo build --locked --release --package service --bin probe
    ln -f "$out/target/release/probe" "$out/probe"

    sed -i -e 's/^reqwest.*/reqwest = "0.12"/' -e '/^tonic/s/0.14/0.13/' -e '/^sqlx/s/0.9/0.8/' -e '/^chrono/s/0.4/=0.4.38/' service/Cargo.toml
    cargo update tokio --precise 1.51.0
    cargo update mio --precise 1.2.0
    cargo update hyper-util --precise 0.1.21
    build probe -older

    enter_copy
    rm -r Cargo.lock .euston
    sed -i 's/^reqwest.*/reqwest = "0.13"/' service/Cargo.toml
    sed -i 's/crypto::ring/crypto::aws_lc_rs/' service/src/bin/probe/main.rs
    CARGO_PROFILE_RELEASE_LTO=true build probe -newest
fi
printf '%s\n' "${variables[@]}" >"$out/env"
