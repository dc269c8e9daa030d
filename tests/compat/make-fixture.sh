#!/bin/sh
# Has a released binary write a data directory, and a snapshot (format 1) or a backup, for tests/e2e/servers/compat.rs. Needs kubectl.
#
#   tests/compat/make-fixture.sh RELEASED_BINARY tests/compat/format-N.tar.gz
set -eu
euston=$1 archive=$2
here=$(dirname "$0")
work=$(mktemp -d)
export KUBECONFIG="$work/data/kubeconfig"

"$euston" server --name s1 --address 127.0.74.1 --data-dir "$work/data" --ingress-http 8080 --eviction-hard '' &
server=$!
trap 'kill "$server" 2>/dev/null || true; rm -rf "$work"' EXIT
timeout 60 sh -c 'until kubectl wait node/s1 --for=condition=Ready 2>/dev/null; do sleep 1; done'

"$euston" image push "$here/../../wasm-examples/dist/hello.wasm" hello:v1
"$euston" kv put cookies 41
kubectl apply -f "$here/objects.yaml"
kubectl wait crd/ovens.example.com --for=condition=Established
echo '{"apiVersion": "example.com/v1", "kind": "Oven", "metadata": {"name": "big"}, "spec": {"degrees": 180}}' |
    kubectl create -f -
kubectl wait pod/keeper ksvc/hello --for=condition=Ready
kubectl rollout status deployment/web --timeout 60s
for volume in "$work"/data/nodes/s1/volumes/*/; do
    printf kept >"$volume/note"
done
case $archive in
    *format-1.tar.gz) kind=snapshot saved=snapshot.db ;;
    *) kind=backup saved=backup.tar ;;
esac
"$euston" "$kind" save "$work/$saved"
kill "$server"
wait "$server"

# Certificates and join tokens stay out of the repository, and compiled code is specific to a machine.
rm -rf "$work"/data/pki "$work"/data/tokens "$work"/data/kubeconfig "$work"/data/*code "$work"/data/nodes/s1/pods/*
# Since format 2 the CA's key encrypts the Secrets. This CA protects nothing else.
[ "$kind" = snapshot ] || tar -xf "$work/$saved" -C "$work/data" pki
tar -czf "$archive" -C "$work" data "$saved"
