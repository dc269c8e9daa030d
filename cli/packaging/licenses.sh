#!/usr/bin/env bash
# Prints the licence of each third-party crate in a program, with the texts that the crate ships.
#
#   cli/packaging/licenses.sh ARGS OF cargo tree...
set -euo pipefail
shopt -s extglob nocaseglob nullglob
export LC_ALL=C

cargo tree --locked "$@" --edges normal,no-proc-macro --prefix none --format '{p}|{l}' |
    sed 's/ (\*)$//' | grep -v -e ' (/' -e '^$' | sort -u |
    while IFS='|' read -r package license; do
        printf '\n==== %s: %s\n\n' "$package" "$license"
        for source in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"${package/ v/-}"; do
            for file in "$source"/@(licen[cs]e|copying|notice)*; do
                [[ ! -f $file ]] || printf '%s\n' "$(<"$file")"
            done
            break
        done
    done
