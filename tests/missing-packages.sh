#!/usr/bin/env bash
# Prints, on one line, the Debian packages that `tests/run.sh --all` needs and this machine lacks. It fetches everything else.
#
#   tests/missing-packages.sh [--extended]      also those of `tests/run.sh --extended`
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

if [[ $* && $* != --extended ]]; then
    echo "usage: tests/missing-packages.sh [--extended]" >&2
    exit 2
fi

packages=()
for pair in age:age cc:build-essential curl:curl git:git ip:iproute2 kill:procps nft:nftables npm:npm readelf:binutils script:bsdutils unshare:util-linux; do
    type -P "${pair%:*}" >/dev/null || packages+=("${pair#*:}")
done
compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || packages+=(libfaketime)
[[ -d /usr/share/ca-certificates/mozilla ]] || packages+=(ca-certificates)
python3 -c 'import ensurepip, pip' 2>/dev/null || packages+=(python3-pip python3-venv)
if [[ $* == --extended ]]; then
    command -v chromium chromium-browser google-chrome >/dev/null || packages+=(chromium)
    command -v clang >/dev/null || packages+=(clang)
    command -v llvm-ar >/dev/null || packages+=(llvm)
    compgen -G '/usr/include/wasm32-wasi*/wasi/api.h' >/dev/null || packages+=(wasi-libc)
fi
echo "${packages[*]}"
