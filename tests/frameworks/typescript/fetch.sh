#!/bin/sh
# Fetches what builds of this application and of the TypeScript template need without a registry, and writes DIR/env.
#
#   tests/frameworks/typescript/fetch.sh DIR
set -eu

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
cli=$here/../../../cli
mkdir -p "$1"
dir=$(CDPATH='' cd -- "$1" && pwd)
inputs=$(cat "$0" "$here/package.json" "$cli/templates/typescript/package.json" "$cli/adapters/typescript"/package*.json | cksum)
[ -e "$dir/env" ] && [ -d "$dir/cache" ] && [ -d "$dir/npm" ] && [ "$(cat "$dir/inputs" 2>/dev/null)" = "$inputs $dir" ] && exit
rm -f "$dir/env"

export EUSTON_CACHE="$dir/cache" npm_config_cache="$dir/npm"
work=$(mktemp -d "$dir/work.XXXXXX")
trap 'rm -rf "$work"' EXIT
# A build installs the toolchain, fills npm's cache, and compiles the engine for the project's interfaces.
for project in "$here" "$cli/templates/typescript"; do
    rm -rf "$work/project"
    cp -R "$project" "$work/project"
    {
        grep -rh '^import .* from "wasi:' "$project/src" || true
        echo 'export default { fetch() {} };'
    } | sed 's/^import .* from/import/' >"$work/project/empty.js"
    (cd "$work/project" && node "$cli/adapters/typescript/build.mjs" empty.js)
done
printf 'EUSTON_CACHE=%s\nnpm_config_cache=%s\n' "$EUSTON_CACHE" "$npm_config_cache" >"$dir/env"
echo "$inputs $dir" >"$dir/inputs"
