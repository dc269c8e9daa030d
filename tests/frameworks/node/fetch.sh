#!/bin/sh
# Fetches what the nightly tests of clients/, ecosystem/ and servers/ need: Node.js 24, mongod, and their packages in npm's cache.
#
#   tests/frameworks/node/fetch.sh TOOLS
set -eu

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
tools=$(CDPATH='' cd -- "$1" && pwd)
[ -x "$tools/node-servers/bin/mongod" ] || micromamba create -qy -p "$tools/node-servers" -c conda-forge nodejs=24 mongodb=8

export PATH="$tools/node-servers/bin:$PATH" npm_config_cache="$tools/frameworks/typescript/npm" npm_config_ignore_scripts=true
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for project in "$here/clients" "$here/ecosystem" "$here/servers/next" "$here/servers/next-15" "$here/servers/nuxt" "$here/servers/react-router"; do
    cp -R "$project" "$work/project"
    (cd "$work/project" && node "$here/../../../cli/builder/src/typescript/adapter/install.mjs")
    rm -rf "$work/project"
done
