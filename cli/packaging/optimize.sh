#!/usr/bin/env bash
# Rearranges a release binary's code by a profile of requests. See docs/guides/install.md.
#
# A request runs over a thousand functions, which the linker spreads over the whole binary. LLVM's BOLT moves their executed parts
# together, so that they need fewer cache lines and TLB entries.
# shellcheck source=cli/packaging/common.sh
. "$(dirname "$0")/common.sh"

(($# == 2)) || fail "usage: $0 BINARY OUTPUT"
input=$(realpath -m "$1") output=$2
files=$(cd "$(dirname "$0")" && pwd)
bolt=${BOLT:-/usr/lib/llvm-19/bin/llvm-bolt}
export LC_ALL=C

[[ -f $input ]] || fail "$1 is not a file"
elf=$(readelf --file-header --section-headers --wide "$input")
[[ $elf == *X86-64* ]] || fail "$1 is not a program for x86-64"
[[ $elf == *.rela.text* && $elf == *.symtab* ]] || fail "$1 lacks symbols or relocations; build it with 'cargo build-relocatable'"
for tool in "$bolt" perf wrk; do
    command -v "$tool" >/dev/null || fail "$tool is missing; install bolt-19, libbolt-19-dev, perf and wrk"
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Instrumenting every function takes more than 20 GB, so samples select them.
perf record --quiet --no-buildid-cache --event cpu-clock:u --freq 5000 --output "$work/samples" -- "$files/train.sh" "$input" "$input"
perf script --input "$work/samples" --no-demangle --comms wasm-guest,wasm-overflow,wasm-compute --fields ip,sym >"$work/sampled"
# Assembly code stays as it was written. BOLT appends a number to each local name.
nm --defined-only "$input" | awk '
    NR == FNR { sampled[$2]; next }
    !($3 in sampled) || $3 ~ /ring_core|aesni|blake3|fiber_(switch|start)/ { next }
    $2 == "T" { print $3 }
    $2 == "t" { print $3 "/" ++seen[$3] }' "$work/sampled" - >"$work/functions"
[[ -s $work/functions ]] || fail "perf found no function of $1"
echo "Optimising $(wc -l <"$work/functions") functions" >&2

rewrite() {
    "$bolt" "$input" --funcs-file-no-regex="$work/functions" "$@" >"$work/log" 2>&1 || fail "BOLT failed: $(tail -n 5 "$work/log")"
}

rewrite -o "$work/instrumented" --instrument --instrumentation-file="$work/profile"
"$files/train.sh" "$work/instrumented" "$input"
[[ -s $work/profile ]] || fail "the instrumented binary wrote no profile"
# `strip` damages the result. With `--use-gnu-stack` it would not, but threads would get executable stacks.
rewrite -o "$work/euston" --data="$work/profile" --reorder-blocks=ext-tsp --reorder-functions=cdsort --jump-tables=move \
    --split-functions --split-all-cold --split-eh --remove-symtab

segments=$(readelf --program-headers --wide "$work/euston")
[[ $segments == *GNU_STACK* && $segments == *GNU_RELRO* && $segments != *RWE* ]] || fail "the result has lost a memory protection: $segments"
"$files/train.sh" "$work/euston" "$work/euston"
install "$work/euston" "$output"
