#!/usr/bin/env bash
# Like `cargo test --no-fail-fast`, but runs the test programs concurrently and prints the time of each.
# The default set uses it, because it must not need nextest.
#
#   tests/cargo-test.sh [ARGS OF cargo test...]
#
# EUSTON_TEST_JOBS is the number of programs at a time, by default 3. With EUSTON_TEST_TIMES set, it prints each test's time.
#
# Cargo builds and selects the programs, and calls this script as their runner. The runner only records each command with
# its directory and environment. The recorded commands run after cargo has finished.
set -euo pipefail
shopt -s nullglob

# These keep the cores busy by themselves, or wait for low-priority threads.
exclusive=(euston/journeys euston-sandbox/sandbox)
# These start first, so that none runs alone at the end.
long=(raft-store/raft_store euston-tests/integration euston-data-log/data_log)

# record QUEUE PROGRAM ARGS...
record() {
    local queue=$1 program name group=concurrent job
    shift
    # Rustdoc deletes a doc test's program when the runner returns.
    [[ $1 == */deps/* || $1 == */examples/* ]] || exec "$@"
    program=${1##*/}
    name=$CARGO_PKG_NAME/${program%-*}
    [[ " ${exclusive[*]} " != *" $name "* ]] || group=exclusive
    [[ " ${long[*]} " != *" $name "* ]] || group=long
    # These tests wait for their clusters much of the time, so one per core would leave the cores idle.
    [[ $name != euston/journeys ]] || export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 3))}
    if [[ ${EUSTON_TEST_TIMES:-} ]]; then
        # The flag is unstable. Only the test program sees this variable, not the compiler.
        set -- env RUSTC_BOOTSTRAP=1 "$@" -Z unstable-options --report-time
    fi
    job=$queue/$group/$program
    mkdir -p "$job"
    echo "$name" >"$job/name"
    {
        export -p
        printf 'cd %q && exec' "$PWD"
        printf ' %q' "$@"
    } >"$job/command"
}

# run JOB
run() {
    local job=$1 name result=ok started=$SECONDS
    name=$(<"$job/name")
    echo "--- $name started"
    if [[ $job == */exclusive/* ]]; then
        bash "$job/command" </dev/null || result=FAILED
    else
        bash "$job/command" </dev/null >"$job/output" 2>&1 || result=FAILED
        printf '%s\n' "--- $name:"$'\n'"$(<"$job/output")"
    fi
    printf '%6d s  %-6s  %s\n' $((SECONDS - started)) "$result" "$name" >"$job/result"
    [[ $result == ok ]]
}

case ${1:-} in
--record)
    record "${@:2}"
    exit
    ;;
--run)
    run "$2"
    exit
    ;;
esac

jobs=${EUSTON_TEST_JOBS:-3}
if [[ ! $jobs =~ ^[1-9][0-9]*$ ]]; then
    echo "EUSTON_TEST_JOBS must be a positive number, not '$jobs'" >&2
    exit 2
fi
# The tests of a program share its limit on open files.
ulimit -Sn hard 2>/dev/null || true
self=$(cd "$(dirname "$0")" && pwd)/${0##*/}
queue=$(mktemp -d)
trap 'rm -rf "$queue"' EXIT

status=0
cargo --config "target.'cfg(all())'.runner = ['''$self''', '--record', '''$queue''']" test --no-fail-fast "$@" || status=$?
build_seconds=$SECONDS

# run_all JOBS_AT_A_TIME JOB...
run_all() {
    (($# > 1)) || return 0
    printf '%s\0' "${@:2}" | xargs -0 -n 1 -P "$1" "$self" --run
}
# 101 is cargo's status for a failed test.
run_all "$jobs" "$queue"/long/* "$queue"/concurrent/* || status=101
run_all 1 "$queue"/exclusive/* || status=101

results=("$queue"/*/*/result)
if ((${#results[@]})); then
    printf '\nTested in %d s:\n' $((SECONDS - build_seconds))
    sort -rn "${results[@]}"
fi
exit "$status"
