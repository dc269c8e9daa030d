#!/bin/sh
# Fills DIR with what offline builds of this application, of process/project, of ../fastapi and of the template need, and writes DIR/env.
#
#   tests/frameworks/python/fetch.sh DIR [--template]
#
# The first run compiles pydantic-core and the packages of native/; docs/guides/python-native.md names the tools.
# --template leaves out this application and native/, and compiles nothing.
set -eu

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
root=$here/../../..
case $#:${2-} in
1: | 2:--template) ;;
*)
    echo "usage: $0 DIR [--template]" >&2
    exit 2
    ;;
esac
mkdir -p "$1"
dir=$(CDPATH='' cd -- "$1" && pwd)
rm -f "$dir/env"

# fetch NAME MODE PROJECT. For a process, this also takes the snapshot, which depends only on the packages.
fetch() (
    mkdir -p "$dir/$1"
    cd "$dir/$1"
    cp "$3/requirements.txt" .
    EUSTON_MODE=$2 EUSTON_CACHE=$dir/cache python3 "$root/cli/builder/src/python/adapter/build.py" --fetch
)

# Each project with a new package compiles the interpreter. The template has none after the first project.
fetch process process "$here/process/project"
fetch templates handler "$root/cli/builder/src/python/template"
fetch fastapi process "$here/../fastapi"

# For the native side of process/check.py, which writes no bytecode.
requirements=$here/process/project/requirements.txt
if ! cmp -s "$requirements" "$dir/venv/requirements.txt"; then
    rm -rf "$dir/venv"
    "$root/tests/fetch-pypi.sh" "$dir/venv" --compile-bytecode --requirement "$requirements"
    cp "$requirements" "$dir/venv/"
fi

if [ $# = 1 ]; then
    fetch frameworks handler "$here"
    fetch stock handler "$here/process/stock"
    (
        # As in its euston.toml.
        export EUSTON_PACKAGES='{"compile": ["frozenlist", "tiktoken", "ujson"]}'
        fetch native process "$here/native"
    )
    # pytest runs the template's unit test.
    "$root/tests/fetch-pypi.sh" "$dir/venv" --compile-bytecode --requirement "$here/process/stock/requirements.txt" pytest
    # NumPy needs a later Python than the other tests do.
    [ -x "$dir/native-venv/bin/python" ] || micromamba create -qy -p "$dir/native-venv" -c conda-forge python=3.14
    "$root/tests/fetch-pypi.sh" "$dir/native-venv" --compile-bytecode --requirement "$here/native/requirements.txt"
fi

# UV_OFFLINE keeps the tests from asking the index for newer versions.
cat >"$dir/env" <<END
EUSTON_CACHE=$dir/cache
UV_OFFLINE=1
PYTEST=$dir/venv/bin/pytest
END
