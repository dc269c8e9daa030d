#!/bin/sh
# Type-checks, lints and tests the dashboard, and checks that the committed bundle matches its source.
set -eu
cd "$(dirname "$0")"

tests=$(cd ../../../tests/e2e/dashboard && pwd)
fresh=$(mktemp -d)
trap 'rm -rf "$fresh"' EXIT

npm ci --silent --no-fund --no-audit --ignore-scripts
PATH=$PWD/node_modules/.bin:$PATH
tsc
prettier --print-width 140 --log-level warn --check src build.mjs test.mjs "$tests"/*.mjs
oxlint --deny-warnings src build.mjs test.mjs "$tests"/*.mjs
esbuild test.mjs --bundle --platform=node --format=esm --log-level=warning | node --input-type=module
node build.mjs "$fresh"
diff -rq dist "$fresh" || {
    echo "check.sh: the bundle is outdated; run 'npm run build' in control/dashboard/web" >&2
    exit 1
}
