#!/bin/sh
# Fetches the tools that tests use into target/tools, builds the guests, and tests the workspace.
#
#   tests/run.sh [ARGS OF cargo test...]
#
# It first names the system packages that are missing. A test whose prerequisite is missing is skipped
# and listed at the end. With CI=true it fails.
set -eu
cd "$(dirname "$0")/.."

EUSTON_SKIP_LOG=$(mktemp)
export EUSTON_SKIP_LOG
trap 'rm -f "$EUSTON_SKIP_LOG"' EXIT

packages=$(tests/missing-packages.sh)
if [ -n "$packages" ]; then
    echo "MISSING system packages. On Debian, run: sudo apt-get update && sudo apt-get install $packages" | tee -a "$EUSTON_SKIP_LOG" >&2
    [ "${CI:-}" != true ] || exit 1
fi
if ! command -v cargo >/dev/null || ! command -v cc >/dev/null; then
    echo "The tests need Rust (https://rustup.rs) and a C compiler." >&2
    exit 1
fi
[ "$(id -u)" = 0 ] || echo "Without root, the tests that need a network namespace or a tmpfs may be skipped." >&2

prepare() {
    echo "--- $*"
    timeout --foreground 900 "$@" && return
    echo "FAILED $*" | tee -a "$EUSTON_SKIP_LOG" >&2
    [ "${CI:-}" != true ]
}

prepare tests/fetch-kubectl.sh
prepare tests/fetch-etcd.sh
prepare tests/fetch-databases.sh
prepare tests/fetch-clients.sh
prepare tests/fetch-s3.sh
prepare tests/fetch-pebble.sh
prepare tests/fetch-oidc.sh
prepare tests/fetch-prometheus.sh
prepare tests/fetch-browser.sh
prepare tests/fetch-toolchains.sh all
prepare wasm-examples/languages/build.sh c go assemblyscript javascript python spin_python
wasm-examples/build.sh

# Always the whole workspace: a single package would get dependencies with other features, which are then built again.
status=0
tests/cargo-test.sh --locked --workspace --features euston-tests/bench "$@" || status=$?

if [ -s "$EUSTON_SKIP_LOG" ]; then
    printf '\nMissing prerequisites:\n'
    sort -u "$EUSTON_SKIP_LOG"
elif [ "$status" = 0 ]; then
    printf '\nNo test was skipped.\n'
fi
exit "$status"
