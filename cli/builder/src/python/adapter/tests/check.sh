#!/bin/sh
# Checks the types of the Python adapter and template, and runs their unit tests. Needs Python 3.11 or later with pip.
set -eu

adapter=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
root=$(CDPATH='' cd -- "$adapter/../../../../.." && pwd)
venv=$root/target/tools/python-adapter
export PIP_NO_CACHE_DIR=1

if ! cmp -s "$adapter/tests/requirements.txt" "$venv/requirements.txt"; then
    rm -rf "$venv"
    "$root/tests/fetch-pypi.sh" "$venv" pip==25.2 --requirement "$adapter/tests/requirements.txt"
    cp "$adapter/tests/requirements.txt" "$venv/"
fi

# The tests run the toolchain's uv.
export EUSTON_CACHE="${EUSTON_CACHE:-$root/target/tools/frameworks/python/cache}"
# Without bytecode, each run of pip in the tests would compile it and the standard library again.
unset PYTHONDONTWRITEBYTECODE
export PYTHONPYCACHEPREFIX="$venv/bytecode" PYTHONPATH="$adapter"
cd "$adapter"
"$venv/bin/mypy" --config-file tests/mypy.ini --cache-dir "$venv/mypy" build.py euston euston_build euston_guest tests/conftest.py tests/test_packages.py tests/test_project.py tests/test_toolchain.py "$root/cli/builder/src/python/template/src"
"$venv/bin/pytest" --quiet -p no:cacheprovider --basetemp "$venv/tmp" tests
cd "$root/cli/builder/src/python/template"
# `euston new` adds the migrations.
project=$venv/template
rm -rf "$project"
cp -R . "$project"
cp -R ../../migrations "$project/"
cd "$project"
"$venv/bin/pytest" --quiet -p no:cacheprovider
