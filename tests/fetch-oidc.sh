#!/bin/sh
# Fetches npm's oidc-provider, the OpenID provider that the login tests run against, and the Node.js release that it needs.
#
#   tests/fetch-oidc.sh [DIR]       DIR: default target/tools/oidc
#
# Leaves DIR/node and DIR/node_modules. Does nothing if the right version is there.
set -eu

version=9.16.1
root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
dir=${1:-$root/target/tools/oidc}

installed() {
    [ -x "$dir/node" ] && grep -qs "\"version\": \"$version\"" "$dir/node_modules/oidc-provider/package.json"
}

installed && exit 0
rm -rf "$dir"
mkdir -p "$dir"
# Without a package.json here, npm would use one in a parent directory.
echo '{"private": true}' >"$dir/package.json"
npm install --silent --no-fund --no-audit --prefix "$dir" "oidc-provider@$version"
node=$("$root/tests/fetch-node.sh")
ln -s "$node" "$dir/node"
installed
