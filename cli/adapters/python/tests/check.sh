#!/bin/sh
# Checks the types of the Python adapter and template, and runs their unit tests. Needs Python 3.11 or later with venv.
set -eu

adapter=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
root=$(CDPATH='' cd -- "$adapter/../../.." && pwd)
venv=$root/target/tools/python-adapter

if ! cmp -s "$adapter/tests/requirements.txt" "$venv/requirements.txt"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$adapter/tests/requirements.txt"
    cp "$adapter/tests/requirements.txt" "$venv/"
fi

export PYTHONPYCACHEPREFIX="$venv/bytecode" PYTHONPATH="$adapter"
cd "$adapter"
"$venv/bin/mypy" --config-file tests/mypy.ini --cache-dir "$venv/mypy" build.py euston euston_build euston_guest "$root/cli/templates/python/src"
"$venv/bin/pytest" --quiet -p no:cacheprovider tests
cd "$root/cli/templates/python"
# `euston new` adds the migrations.
project=$venv/template
rm -rf "$project"
cp -R . "$project"
cp -R ../migrations "$project/"
cd "$project"
"$venv/bin/pytest" --quiet -p no:cacheprovider
