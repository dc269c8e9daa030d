#!/bin/sh
# Fills DIR with what offline builds of this application, of process/project and of the template need, and writes DIR/env.
#
#   tests/frameworks/python/fetch.sh DIR [--template]
#
# The first run compiles pydantic-core and the packages of native/; docs/guides/python-native.md names the tools.
# --template leaves out this application and native/, and compiles nothing.
set -eu

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
root=$here/../../..
case $#:${2-} in
1:) projects="frameworks templates" ;;
2:--template) projects=templates ;;
*)
    echo "usage: $0 DIR [--template]" >&2
    exit 2
    ;;
esac
mkdir -p "$1"
dir=$(CDPATH='' cd -- "$1" && pwd)
rm -f "$dir/env"
export PIP_NO_CACHE_DIR=1

for project in $projects; do
    work=$dir/$project source=$here
    [ "$project" = frameworks ] || source=$root/cli/builder/src/python/template
    mkdir -p "$work"
    cp "$source/requirements.txt" "$work/"
    (cd "$work" && EUSTON_CACHE=$dir/cache python3 "$root/cli/builder/src/python/adapter/build.py" --fetch)
done

# This also takes the snapshot, which depends only on the packages.
requirements=$here/process/project/requirements.txt
mkdir -p "$dir/process"
cp "$requirements" "$dir/process/"
(cd "$dir/process" && EUSTON_MODE=process EUSTON_CACHE=$dir/cache python3 "$root/cli/builder/src/python/adapter/build.py" --fetch)

# For the native side of process/check.py, and for the template's unit test.
if ! cmp -s "$requirements" "$dir/venv/requirements.txt"; then
    python3 -m venv --clear "$dir/venv"
    "$dir/venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$requirements" pytest
    cp "$requirements" "$dir/venv/"
fi

if [ "$projects" != templates ]; then
    mkdir -p "$dir/stock"
    cp "$here/process/stock/requirements.txt" "$dir/stock/"
    (cd "$dir/stock" && EUSTON_CACHE=$dir/cache python3 "$root/cli/builder/src/python/adapter/build.py" --fetch)
    "$dir/venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$dir/stock/requirements.txt"

    mkdir -p "$dir/native"
    cp "$here/native/requirements.txt" "$dir/native/"
    (cd "$dir/native" && EUSTON_MODE=process EUSTON_CACHE=$dir/cache python3 "$root/cli/builder/src/python/adapter/build.py" --fetch)
    python3 -m venv "$dir/native-venv"
    "$dir/native-venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/native/requirements.txt"
fi

# UV_OFFLINE keeps the tests from asking the index for newer versions.
cat >"$dir/env" <<END
EUSTON_CACHE=$dir/cache
UV_OFFLINE=1
PYTEST=$dir/venv/bin/pytest
END
