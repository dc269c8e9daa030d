#!/usr/bin/env bash
# Builds and runs the tests. See CONTRIBUTING.md for the sets, and for running a single test.
#
#   tests/run.sh                       the default set; needs rustup and a C compiler
#   tests/run.sh --all [ARGS...]       also the tests that need outside tools, which it fetches, or root
#   tests/run.sh --extended [ARGS...]  only the tests that are slow by nature
#   tests/run.sh --build               fetches and builds what --all needs, and runs no test
#
# ARGS are those of `cargo nextest run`. If they begin with `-p PACKAGE`, no other package's tests are built.
set -euo pipefail
cd "$(dirname "$0")/.."

if (($#)) && [[ $1 != --all && $1 != --extended && $* != --build ]]; then
    echo "usage: tests/run.sh [--all | --extended | --build]" >&2
    echo "For one test: cargo test -p PACKAGE [--test PROGRAM] NAME" >&2
    exit 2
fi
if ! command -v cargo >/dev/null || ! command -v cc >/dev/null; then
    echo "The tests need Rust (https://rustup.rs) and a C compiler." >&2
    exit 1
fi

# shellcheck source=tests/background.sh
. tests/background.sh
export EUSTON_SKIP_LOG=$scratch/skipped EUSTON_TEST_SHARED_CODE=$scratch/code
status=0
mapfile -t guests <tests/default-guests.txt

run_default() {
    local targets=(--locked --workspace --tests)
    in_background guests wasm-examples/build.sh "${guests[@]}"
    cargo test --no-run "${targets[@]}"
    wait_for guests
    tests/cargo-test.sh "${targets[@]}" -- --skip needs_setup:: --skip nightly:: || status=$?
    [[ ! -s $EUSTON_SKIP_LOG ]] || status=1
}

# In one build with the others, the default set's guests would get other features, and each set would build them again.
# shellcheck disable=SC2317 # in_background calls it.
build_all_guests() {
    wasm-examples/build.sh "${guests[@]}"
    wasm-examples/build.sh --except "${guests[@]}"
}

# `--test '*'` includes the programs with `test = false`. Cargo would ignore it beside `--tests` or `--all-targets`.
programs=(--workspace --lib --bins --test '*' --examples)

# prepare [--extended]: fetches the tools, and builds the guests and $programs.
prepare() {
    local packages
    packages=$(tests/missing-packages.sh "$@")
    if [[ $packages ]]; then
        echo "MISSING system packages. On Debian, run: sudo apt-get update && sudo apt-get install $packages" | tee -a "$EUSTON_SKIP_LOG" >&2
        [[ ${CI:-} != true ]]
    fi
    in_background tools tests/fetch-tools.sh "$@"
    in_background guests build_all_guests
    ((${#programs[@]} == 0)) || cargo test --no-run --locked "${programs[@]}"
    wait_for guests
    wait_for tools || [[ ${CI:-} != true ]]
    echo "Built after $SECONDS s."
}

# run_with_tools --all|--extended ARGS...
run_with_tools() {
    local profile=default
    [[ ${2:-} != -p ]] || programs=()
    if [[ $1 == --extended ]]; then
        profile=extended
        prepare --extended
    else
        prepare
    fi
    # Most of the time goes to tests that wait for their clusters, so one per core would leave the cores idle.
    export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$(($(nproc) + 6))}
    # Without bytecode, each start of a client would compile its libraries again.
    unset PYTHONDONTWRITEBYTECODE
    # The tests start kubectl thousands of times, and each start would collect garbage several times.
    export GOGC=800
    PATH=$PATH:$PWD/target/tools/nextest/bin cargo nextest run --profile "$profile" --locked "${programs[@]}" "${@:2}" || status=$?
}

case ${1:-} in
'') run_default ;;
--build)
    prepare
    exit
    ;;
*) run_with_tools "$@" ;;
esac

if [[ -s $EUSTON_SKIP_LOG ]]; then
    printf '\nMissing prerequisites:\n'
    sort -u "$EUSTON_SKIP_LOG"
elif ((status == 0)); then
    printf '\nPassed in %d s. No test was skipped.\n' "$SECONDS"
fi
exit "$status"
