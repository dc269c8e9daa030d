#!/bin/sh
# Builds the guests that are not written in Rust into ../dist/greet-LANGUAGE.wasm, each with the toolchain
# that tests/fetch-toolchains.sh left; a language whose toolchain is not there is named and passed over.
#
#   languages/build.sh [LANGUAGE...]     default: c go assemblyscript
set -u
cd "$(dirname "$0")"

tools=${EUSTON_TOOLCHAINS:-$PWD/../../target/tools/toolchains}
python=$tools/python/bin
modules=$tools/node/node_modules
dist=$PWD/../dist
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT INT TERM
failed=0

build_c() {
    "$python/python" -m ziglang cc -target wasm32-wasi -O2 -s -o "$1" c/greet.c
}

build_go() {
    (cd go && GOOS=wasip1 GOARCH=wasm GOTOOLCHAIN=local "$python/go" build -trimpath -ldflags=-s -o "$1" .)
}

build_assemblyscript() {
    # The shim's configuration names its own files relative to where the compiler is started.
    source=$PWD/assemblyscript/greet.ts
    (cd "$modules/.." && node node_modules/assemblyscript/bin/asc.js "$source" --outFile "$1" -O \
        --config ./node_modules/@assemblyscript/wasi-shim/asconfig.json)
}

# Puts a world and WASI's interfaces into $work/wit.
http_world() {
    # The interfaces come with JavaScript's toolchain, in a later version than its engine exports. Only the number differs.
    mkdir -p "$work/wit/deps"
    cp "$1" "$work/wit/"
    for package in "$modules"/@bytecodealliance/jco/lib/wit/builtin/0.2.12/*; do
        sed 's/0\.2\.12/0.2.10/g' "$package/package.wit" >"$work/wit/deps/${package##*/}.wit"
    done
}

build_javascript() {
    http_world javascript/world.wit
    node "$modules/.bin/jco" componentize javascript/greet.js --wit "$work/wit" -o "$1"
}

build_javascript_handler() {
    http_world javascript/world.wit
    node "$modules/.bin/jco" componentize javascript_handler/greet.js --wit "$work/wit" -o "$1"
}

build_python() {
    "$python/componentize-py" -q -d python -w command componentize -p python -o "$1" greet
}

build_python_http() {
    http_world python_http/world.wit
    "$python/componentize-py" -q -d "$work/wit" -w server componentize -p python_http -o "$1" server
}

build_spin_python() {
    VIRTUAL_ENV=$tools/python "$python/componentize-py" -q -w spin:up/http-trigger@4.1.0 componentize -p spin_python -o "$1" greet
}

mkdir -p "$dist"
for language in "${@:-c go assemblyscript}"; do
    for language in $language; do
        case $language in
            c) tool=$python/python-zig ;;
            go) tool=$python/go ;;
            assemblyscript) tool=$modules/@assemblyscript/wasi-shim ;;
            javascript | javascript_handler) tool=$modules/@bytecodealliance/componentize-js ;;
            python | python_http | spin_python) tool=$python/componentize-py ;;
            *) echo "languages/build.sh: no guest in $language" >&2; exit 2 ;;
        esac
        if [ ! -e "$tool" ]; then
            echo "languages/build.sh: $language is not built: $tool is not there (tests/fetch-toolchains.sh all)" >&2
            failed=1
        elif "build_$language" "$work/$language.wasm"; then
            mv "$work/$language.wasm" "$dist/greet-$language.wasm"
        else
            echo "languages/build.sh: $language was not built, see above" >&2
            failed=1
        fi
    done
done
exit $failed
