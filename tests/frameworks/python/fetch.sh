#!/bin/sh
# Fills DIR with what offline builds of this application and of the template need, and writes DIR/env.
#
#   tests/frameworks/python/fetch.sh DIR
#
# The first run compiles pydantic-core, which needs Rust with the target wasm32-wasip2.
set -eu

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
root=$here/../../..
mkdir -p "$1"
dir=$(CDPATH='' cd -- "$1" && pwd)
rm -f "$dir/env"

for project in "$here" "$root/cli/templates/python"; do
    work=$dir/$(basename "$(dirname "$project")")
    mkdir -p "$work"
    cp "$project/requirements.txt" "$work/"
    (cd "$work" && EUSTON_CACHE=$dir/cache python3 "$root/cli/adapters/python/build.py" --fetch)
done

# For the template's unit test.
if ! cmp -s "$dir/templates/requirements.txt" "$dir/venv/requirements.txt"; then
    python3 -m venv --clear "$dir/venv"
    "$dir/venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$dir/templates/requirements.txt" pytest
    cp "$dir/templates/requirements.txt" "$dir/venv/"
fi

cat >"$dir/env" <<END
EUSTON_CACHE=$dir/cache
UV_OFFLINE=1
PYTEST=$dir/venv/bin/pytest
END
