#!/bin/sh
# Fetches what builds of this application, of those in ../node and of the TypeScript template need without a registry, and writes DIR/env.
#
#   tests/frameworks/typescript/fetch.sh DIR [--extended]
#
# Only --extended includes this application, the template and ../node/compiled.
set -eu

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
root=$here/../../..
cli=$root/cli
case $#:${2-} in
1:) names="node settings" ;;
2:--extended) names="node settings frameworks compiled templates" ;;
*)
    echo "usage: $0 DIR [--extended]" >&2
    exit 2
    ;;
esac
mkdir -p "$1"
dir=$(CDPATH='' cd -- "$1" && pwd)
rm -f "$dir/env"

export EUSTON_CACHE="$dir/cache" npm_config_cache="$dir/npm"
work=$(mktemp -d "$dir/work.XXXXXX")
trap 'rm -rf "$work"' EXIT
# A build installs the toolchain, fills npm's cache, and compiles the engine for the project's interfaces.
for name in $names; do
    stamp=$dir/inputs-$name
    case $name in
    frameworks) project=$here mode=handler ;;
    node) project=$here/../node/app mode=process ;;
    settings) project=$here/../node/settings mode=handler ;;
    compiled) project=$here/../node/compiled mode=process ;;
    *) project=$cli/builder/src/typescript/template mode=process ;;
    esac
    inputs=$(cat "$0" "$project/package.json" "$cli/builder/src/typescript/adapter"/package*.json "$cli/builder/src/typescript/adapter"/build/intl/* | cksum)
    if [ ! -d "$dir/cache" ] || [ ! -d "$dir/npm" ]; then rm -f "$dir"/inputs-*; fi
    [ "$(cat "$stamp" 2>/dev/null)" != "$inputs" ] || continue
    rm -rf "$work/project"
    cp -R "$project" "$work/project"
    {
        grep -rh '^import .* from "wasi:' "$project" || true
        echo 'import "node:crypto"; export default { fetch() {} };'
        # The servers below need the shared data of Intl.
        [ "$name" != node ] || echo 'new Intl.Locale("en");'
    } | sed 's/^import .* from/import/' >"$work/project/empty.js"
    (
        cd "$work/project"
        node "$cli/builder/src/typescript/adapter/build.mjs" --prepare empty.js
        mkdir -p .euston
        echo '{"files": ["empty.js"]}' >.euston/files.json
        EUSTON_MODE=$mode node "$cli/builder/src/typescript/adapter/build.mjs" empty.js
    )
    echo "$inputs" >"$stamp"
done

# The test copies these packages instead of installing them again.
node=$("$root/tests/fetch-node.sh")
for name in astro fastify hono nest sveltekit; do
    mkdir -p "$dir/servers/$name"
    cp "$here/../node/servers/$name"/package*.json "$dir/servers/$name"
    (cd "$dir/servers/$name" && PATH=${node%/*}:$PATH npm_config_ignore_scripts=true node "$cli/builder/src/typescript/adapter/install.mjs")
done
printf 'EUSTON_CACHE=%s\nnpm_config_cache=%s\n' "$EUSTON_CACHE" "$npm_config_cache" >"$dir/env"
