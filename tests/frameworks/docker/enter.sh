# shellcheck shell=sh
# Sourced by the test of docs/guides/docker.md: changes to a copy of the service, with the fetched Go and Helm.
root=$(realpath wasm-examples/..)
own=$PATH
while read -r setting; do
    export "${setting?}"
done <"$root/target/tools/frameworks/go/env"
PATH=${PATH%%:*}:$own:$root/target/tools/kubectl-1.37
cp -R "$root/tests/frameworks/docker/shop" .
cd shop || return
