#!/bin/sh
# Builds guests into dist/NAME.wasm (components, WASI 0.2 or 0.3) and dist/NAME.wasip1.wasm
# (core modules, WASI 0.1). Installs the two Rust targets if they are missing.
#
#   wasm-examples/build.sh [NAME...]              default: all guests
#   wasm-examples/build.sh --except NAME...
set -eu
cd "$(dirname "$0")"

commands="counter crasher envprint memhog spinner toolbox"
components="hello fileserver frontend backend packer relay settings streams tally capitals daemon resident upgrader echo-server pantry wires $commands"
modules="$commands"
components="$components hello-p3 toolbox-p3 spin-hello spin-bank spin-orders spin-shop-api spin-databases-async netcheck spin-probe-async spin-middleware wasmcloud-probe wasmcloud-async messenger messenger-async"
modules="$modules spin-shop-files spin-databases spin-probe"

if [ "${1:-}" = --except ]; then
    shift
    excluded=" $* "
    set --
    for name in $components $modules; do
        case "$excluded$* " in
            *" $name "*) ;;
            *) set -- "$@" "$name" ;;
        esac
    done
    [ $# -gt 0 ] || exit 0
fi
if [ $# -gt 0 ]; then
    all_components=" $components " all_modules=" $modules "
    components="" modules=""
    for name in "$@"; do
        case "$all_components$all_modules" in
            *" $name "*) ;;
            *)
                echo "build.sh: unknown guest '$name'; see wasm-examples/README.md" >&2
                exit 2
                ;;
        esac
        case "$all_components" in *" $name "*) components="$components $name" ;; esac
        case "$all_modules" in *" $name "*) modules="$modules $name" ;; esac
    done
fi

if command -v rustup >/dev/null 2>&1; then
    installed=$(rustup target list --installed)
    for target in wasm32-wasip1 wasm32-wasip2; do
        case "$installed" in
            *"$target"*) ;;
            *) rustup target add "$target" ;;
        esac
    done
fi

# The guests' own target folder, also where the caller has set another for the node.
export CARGO_TARGET_DIR="$PWD/target"
# Flags meant for the node's native code do not fit these targets.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS CARGO_BUILD_TARGET

# build TARGET SUFFIX NAMES
build() {
    target=$1 suffix=$2 names=$3
    [ -n "$names" ] || return 0
    set --
    for name in $names; do
        if [ -f "$name/Cargo.lock" ]; then
            cargo build --locked --release --target "$target" --manifest-path "$name/Cargo.toml"
        else
            set -- "$@" -p "$name"
        fi
    done
    [ $# = 0 ] || cargo build --locked --release --target "$target" "$@"
    for name in $names; do
        # Cargo names a library's file with underscores.
        built="target/$target/release/$(echo "$name" | tr - _).wasm"
        [ -f "$built" ] || built="target/$target/release/$name.wasm"
        file="dist/$name$suffix"
        # Renamed into place, so that a concurrent reader never sees a partial file.
        if ! cmp -s "$built" "$file"; then
            cp "$built" "$file.$$"
            mv "$file.$$" "$file"
        fi
        printf '%8d  %s\n' "$(wc -c <"$file")" "$file"
    done
}

mkdir -p dist
# Apart from the others, Spin's SDK gets the features that it has in the Rust template, whose test reuses this build.
spin="" others=""
for name in $components; do
    case $name in
        spin-*) spin="$spin $name" ;;
        *) others="$others $name" ;;
    esac
done
build wasm32-wasip2 .wasm "$others"
build wasm32-wasip2 .wasm "$spin"
build wasm32-wasip1 .wasip1.wasm "$modules"
