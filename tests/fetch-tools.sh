#!/usr/bin/env bash
# Fetches every tool of `tests/run.sh --all` into target/tools, and builds the guests that are not written in Rust.
# After a failure it continues with the other tools, and exits with 1.
#
#   tests/fetch-tools.sh [--extended]      also what `tests/run.sh --extended` needs
set -euo pipefail
cd "$(dirname "$0")/.."

programs=(nextest kubectl etcd databases node clients s3 pebble oidc prometheus)
languages=(go assemblyscript python)
case $* in
'') python_flags=(--template) ;;
--extended) python_flags=() programs+=(browser) languages+=(c javascript spin_python) ;;
*)
    echo "usage: tests/fetch-tools.sh [--extended]" >&2
    exit 2
    ;;
esac
tools=$PWD/target/tools
status=0
EUSTON_APT_LISTS=$(mktemp -d)
trap 'rm -rf "$EUSTON_APT_LISTS"' EXIT
export EUSTON_APT_LISTS
# Go's compiler and linker then collect garbage less often.
export GOGC=400

prepare() {
    local TIMEFORMAT="--- ${*//%/%%} (%0R s; CPU: %1U s user, %1S s system)"
    if ! { time timeout --foreground 2400 "$@"; }; then
        echo "FAILED $*" >&2
        status=1
    fi
}

# expire TOOL INPUT...: deletes target/tools/TOOL and TOOL-VERSION if the files that they were made from have changed.
expire() {
    local stamp=$tools/.inputs-${1//\//-} digest
    digest=$(find "${@:2}" -name __pycache__ -prune -o -type f -exec sha256sum {} + | LC_ALL=C sort | sha256sum)
    [[ ! -e $stamp || $(<"$stamp") != "$digest" ]] || return 0
    rm -rf "${tools:?}/$1" "$tools/$1"-[0-9]*
    echo "$digest" >"$stamp"
}

mkdir -p "$tools"
for tool in "${programs[@]}"; do
    expire "$tool" "tests/fetch-$tool.sh" tests/apt.sh
    prepare "tests/fetch-$tool.sh"
done
expire toolchains tests/fetch-toolchains.sh
prepare tests/fetch-toolchains.sh "${languages[@]}"

expire guests tests/fetch-toolchains.sh wasm-examples/languages
mkdir -p "$tools/guests" wasm-examples/dist
for language in "${languages[@]}"; do
    guest=wasm-examples/dist/greet-$language.wasm kept=$tools/guests/$language.wasm
    rm -f "$guest"
    if [[ -e $kept ]]; then
        cp "$kept" "$guest"
    else
        prepare wasm-examples/languages/build.sh "$language"
        [[ ! -e $guest ]] || { cp "$guest" "$kept.new" && mv "$kept.new" "$kept"; }
    fi
done

expire frameworks/go tests/frameworks/go/{fetch.sh,vendor.py}
prepare tests/frameworks/go/fetch.sh "$tools/frameworks/go" front probe
[[ $* != --extended ]] || prepare tests/frameworks/go/fetch.sh "$tools/frameworks/go" --previous
prepare tests/frameworks/rust/fetch.sh
expire frameworks/python tests/frameworks/python/fetch.sh cli/builder/src/python/adapter/{build.py,euston_build}
prepare tests/frameworks/python/fetch.sh "$tools/frameworks/python" "${python_flags[@]}"
expire frameworks/typescript tests/frameworks/typescript/fetch.sh cli/builder/src/typescript/adapter/{build.mjs,build}
prepare tests/frameworks/typescript/fetch.sh "$tools/frameworks/typescript" "$@"
[[ $* != --extended ]] || prepare tests/frameworks/node/fetch.sh "$tools"
expire frameworks/tokio tests/frameworks/tokio/Cargo.lock cli/builder/src/tokio/adapter/{overlay,runtime}
prepare tests/frameworks/tokio/fetch.sh "$tools/frameworks/tokio" "$@"
exit "$status"
