#!/usr/bin/env bash
# Prints, on one line, the Debian packages that `tests/run.sh --all` needs and this machine lacks. It fetches everything else.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

packages=()
for pair in age:age cc:build-essential clang:clang curl:curl git:git ip:iproute2 kill:procps llvm-ar:llvm nft:nftables npm:npm readelf:binutils script:bsdutils unshare:util-linux; do
    type -P "${pair%:*}" >/dev/null || packages+=("${pair#*:}")
done
command -v chromium chromium-browser google-chrome >/dev/null || packages+=(chromium)
compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || packages+=(libfaketime)
compgen -G '/usr/include/wasm32-wasi*/wasi/api.h' >/dev/null || packages+=(wasi-libc)
[[ -d /usr/share/ca-certificates/mozilla ]] || packages+=(ca-certificates)
python3 -c 'import ensurepip, pip' 2>/dev/null || packages+=(python3-pip python3-venv)
echo "${packages[*]}"
