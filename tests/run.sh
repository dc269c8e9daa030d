#!/usr/bin/env bash
# Builds and runs the tests. See CONTRIBUTING.md for the two sets, and for running a single test.
#
#   tests/run.sh                                       the default set; needs rustup and a C compiler
#   tests/run.sh --all [ARGS OF cargo nextest run...]  also the tests that need outside tools, which it fetches, or root
set -euo pipefail
cd "$(dirname "$0")/.."

if (($#)) && [[ $1 != --all ]]; then
    echo "usage: tests/run.sh [--all]" >&2
    echo "For one test: cargo test -p PACKAGE [--test PROGRAM] NAME" >&2
    exit 2
fi
if ! command -v cargo >/dev/null || ! command -v cc >/dev/null; then
    echo "The tests need Rust (https://rustup.rs) and a C compiler." >&2
    exit 1
fi

# shellcheck source=tests/background.sh
. tests/background.sh
export EUSTON_SKIP_LOG=$scratch/skipped
status=0

run_default() {
    local targets=(--locked --workspace --tests) guests
    mapfile -t guests <tests/default-guests.txt
    in_background guests wasm-examples/build.sh "${guests[@]}"
    cargo test --no-run "${targets[@]}"
    wait_for guests
    tests/cargo-test.sh "${targets[@]}" -- --skip needs_setup:: || status=$?
    [[ ! -s $EUSTON_SKIP_LOG ]] || status=1
}

run_all() {
    # `--test '*'` includes the programs with `test = false`. Cargo would ignore it beside `--tests` or `--all-targets`.
    local targets=(--locked --workspace --lib --bins --test '*' --examples --features euston-tests/bench) packages
    packages=$(tests/missing-packages.sh)
    if [[ $packages ]]; then
        echo "MISSING system packages. On Debian, run: sudo apt-get update && sudo apt-get install $packages" | tee -a "$EUSTON_SKIP_LOG" >&2
        [[ ${CI:-} != true ]]
    fi
    in_background tools tests/fetch-tools.sh
    in_background guests wasm-examples/build.sh
    cargo test --no-run "${targets[@]}"
    wait_for guests
    wait_for tools || [[ ${CI:-} != true ]]
    echo "Built after $SECONDS s."
    # Most of the time goes to tests that wait for their clusters, so one per core would leave the cores idle.
    export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$(($(nproc) + 2))}
    PATH=$PATH:$PWD/target/tools/nextest/bin cargo nextest run "${targets[@]}" "$@" || status=$?
}

if (($#)); then
    run_all "${@:2}"
else
    run_default
fi

if [[ -s $EUSTON_SKIP_LOG ]]; then
    printf '\nMissing prerequisites:\n'
    sort -u "$EUSTON_SKIP_LOG"
elif ((status == 0)); then
    printf '\nPassed in %d s. No test was skipped.\n' "$SECONDS"
fi
exit "$status"
