#!/bin/sh
# Builds the manual as a searchable site in target/manual/book. Installs mdBook into target/tools.
set -eu
cd "$(dirname "$0")/../.."

version=0.5.2
dir=$PWD/target/tools/mdbook-$version
if [ ! -x "$dir/bin/mdbook" ]; then
    # conda-forge has a binary; building one takes minutes.
    { command -v micromamba >/dev/null && micromamba create -qy -p "$dir" -c conda-forge "mdbook=$version"; } ||
        cargo install --locked --debug --root "$dir" --version "$version" --no-default-features --features search mdbook
fi
rm -rf target/manual
python3 docs/site/collect.py target/manual/src
cp docs/site/book.toml docs/site/manual.css target/manual
"$dir/bin/mdbook" build target/manual
