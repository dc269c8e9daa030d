#!/bin/sh
# Checks the types of the adapter and of the template, and runs their unit tests. Installs its packages into target/tools.
set -eu

root=$(CDPATH='' cd -- "$(dirname -- "$0")/../../../../../.." && pwd)
adapter=$root/cli/builder/src/typescript/adapter
template=$root/cli/builder/src/typescript/template
export EUSTON_CACHE="${EUSTON_CACHE:-$root/target/tools/frameworks/typescript/cache}"
export npm_config_cache="$root/target/tools/frameworks/typescript/npm" npm_config_update_notifier=false
for name in files.wit process.wit; do
    { head -n 1 "$adapter/process/$name" && grep -Ev '^ *(///|$)' "$root/node/sandbox/wit/$name"; } | diff "$adapter/process/$name" -
done
node "$adapter/../components/build.mjs" --check
# The checks run in a project from the template, so that imports find its packages and the toolchain's.
project=$root/target/tools/typescript-check
mkdir -p "$project/.euston"
cd "$project"
rm -rf src migrations .euston/typescript
cp -R "$template/." "$root/cli/builder/src/migrations" .
cp -R "$adapter" .euston/typescript

toolchain=$(node --input-type=module -e '
    import { installToolchain } from "./.euston/typescript/build/install.mjs";
    import { prepare } from "./.euston/typescript/build/packages/index.mjs";
    import { pathWith, RELEASES } from "./.euston/typescript/tests/managers.mjs";
    prepare("src/index.ts");
    RELEASES.forEach(pathWith);
    console.log(installToolchain());')
npm test --silent

ln -s "$toolchain/node_modules" .euston/typescript/node_modules
cd .euston/typescript
node --input-type=module -e '
    import { writeWit } from "./build/world.mjs";
    writeWit("wit", process.argv[1], process.argv[2].split("\n"), "process");' "$toolchain" "$(grep -rhoE '(wasi|euston):[a-z/-]+@[0-9.]+"' node process | tr -d '"' | sort -u)"
node_modules/.bin/jco guest-types wit --quiet --out-dir types
"$project/node_modules/.bin/tsc" --project tests
"$project/node_modules/.bin/tsc" --project tests/tsconfig.process.json
cd "$project"
node --test .euston/typescript/tests/*.test.mjs
node_modules/.bin/tsx --test .euston/typescript/tests/*.test.ts
