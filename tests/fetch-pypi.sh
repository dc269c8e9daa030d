#!/bin/sh
# Installs Python packages into a virtual environment, which it creates if necessary. Needs Python 3.11 or later with pip.
#
#   tests/fetch-pypi.sh DIR ARGS...      ARGS are those of `uv pip install`
#
# All environments share uv and its cache in target/tools/uv.
set -eu

root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
adapter=$root/cli/builder/src/python/adapter
version=$(sed -n 's/^uv==\([^ ]*\).*/\1/p' "$adapter/locks/tools.txt")
dir=$root/target/tools/uv
uv=$dir/uv-$version
venv=$1
shift

if [ ! -x "$uv" ]; then
    mkdir -p "$dir"
    # The rename is atomic, because several scripts may start at once.
    work=$(mktemp -d "$dir/.fetch.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --disable-pip-version-check --no-compile --no-cache-dir --target "$work" "uv==$version"
    mv "$work/bin/uv" "$uv"
fi

[ -x "$venv/bin/python" ] || python3 -m venv --without-pip "$venv"
# By itself, uv would ignore the mirror and the CA in pip's settings.
PYTHONPATH=$adapter "$venv/bin/python" -B -c '
import os, sys
from euston_build import mirror
os.execve(sys.argv[1], sys.argv[1:], os.environ | mirror.find().uv_env)' \
    "$uv" pip install --quiet --system-certs --cache-dir "$dir/cache" --python "$venv/bin/python" "$@"
