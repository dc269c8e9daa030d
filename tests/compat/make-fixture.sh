#!/bin/sh
# Has a released binary write a data directory, and a snapshot (format 1) or a backup, for tests/e2e/servers/compat.rs.
# Needs kubectl, curl, openssl, iproute2, the built guests, and the right to create namespaces. Format 4 also needs age.
#
#   tests/compat/make-fixture.sh RELEASED_BINARY tests/compat/format-N.tar.gz
set -eu
if [ -z "${FIXTURE_ISOLATED:-}" ]; then
    FIXTURE_ISOLATED=1 exec unshare --map-root-user --mount --net --uts "$0" "$@"
fi
ip link set lo up
hostname s1

euston=$1 archive=$2
format=${archive##*format-}
format=${format%.tar.gz}
here=$(dirname "$0")
work=$(mktemp -d)
export KUBECONFIG="$work/data/kubeconfig"

# The Node's status would identify this machine.
echo 00000000000000000000000000000001 >"$work/id"
mount --bind "$work/id" /etc/machine-id
mount --bind "$work/id" /proc/sys/kernel/random/boot_id

# Guests name their dependencies' source files. A replacement of the same length keeps them valid.
examples=$here/../../wasm-examples
sources=$(grep -ao "${CARGO_HOME:-$HOME/.cargo}/registry/src/[^/]*" "$examples/dist/packer.wasm" | head -n 1)
blank=$(printf %s "$sources" | tr -c / _)
mkdir "$work/dist"
case $format in
    3) guests='hello spin-bank wasmcloud-probe' ;;
    *) guests='hello packer resident wires' ;;
esac
for guest in $guests; do
    LC_ALL=C sed "s|$sources|$blank|g" "$examples/dist/$guest.wasm" >"$work/dist/$guest.wasm"
done

# The server's own CA would expire after ten years.
mkdir -p "$work/data/pki"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj /CN=fixture \
    -addext keyUsage=critical,digitalSignature,keyCertSign -keyout "$work/data/pki/ca.key" -out "$work/data/pki/ca.crt"

start_server() {
    "$euston" server --name s1 --address 127.0.74.1 --data-dir "$work/data" --ingress-http 8080 --eviction-hard '' &
    server=$!
    timeout 60 sh -c 'until kubectl wait node/s1 --for=condition=Ready 2>/dev/null; do sleep 1; done'
}
stop_server() {
    kill "$server"
    wait "$server"
}
trap 'kill "$server" 2>/dev/null || true; rm -rf "$work"' EXIT
start_server

"$euston" image push "$work/dist/hello.wasm" hello:v1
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

# Later formats omit these large guests, to keep their archives small.
if [ "$format" -eq 3 ]; then
    "$euston" image push "$work/dist/wasmcloud-probe.wasm" jar:v1
    kubectl apply -f "$here/data.yaml"
    kubectl wait pod/first --for=jsonpath='{.status.phase}'=Succeeded --timeout 120s
    cp -r "$examples/spin-bank" "$work/bank"
    "$euston" deploy "$work/bank" --no-build --name replicated --node-port 30082 --sqlite "@$work/bank/schema.sql"
    "$euston" deploy "$work/bank" --no-build --name local --node-port 30083 --volume local:/.spin
    # --sqlite applies only to replicated databases.
    volume=$(kubectl get pvc/local -o jsonpath='{.spec.volumeName}')
    "$euston" db export replicated "$work/data/nodes/s1/volumes/$volume/sqlite_db.db"
    curl -fsS --max-time 60 -X POST 'http://127.0.74.1:30082/transfer?from=1&to=2&amount=50&id=replicated'
    curl -fsS --max-time 60 -X POST 'http://127.0.74.1:30083/transfer?from=1&to=2&amount=50&id=local'
    for number in 1 2 3 4 5; do
        "$euston" event send --type shop.order --id "$number" --data "{\"cookie\": \"batch $number\"}"
    done
fi

# The positional parameters become the files that the fixture has beside the data directory.
case $format in
    1)
        set -- snapshot.db
        "$euston" snapshot save "$work/snapshot.db"
        ;;
    2 | 3)
        set -- backup.tar
        "$euston" backup save "$work/backup.tar"
        ;;
    4)
        set -- backup.tar.age backup-key.txt migrations times
        "$here/format-4/fill.sh" "$euston" "$work"
        # This key protects nothing else.
        age-keygen -o "$work/backup-key.txt"
        "$euston" backup save "$work/backup.tar.age" --age-recipient "$(age-keygen -y "$work/backup-key.txt")"
        age --decrypt -i "$work/backup-key.txt" -o "$work/backup.tar" "$work/backup.tar.age"
        ;;
    *)
        set -- backup.tar migrations times coarse-times dist/packer.wasm
        "$here/format-5/fill.sh" "$euston" "$work" before-outage
        stop_server
        sleep 5
        start_server
        "$here/format-5/fill.sh" "$euston" "$work" after-outage
        "$euston" backup save "$work/backup.tar"
        ;;
esac
stop_server

# Certificates and join tokens stay out of the repository, and compiled code is specific to a machine.
rm -rf "$work"/data/pki "$work"/data/tokens "$work"/data/kubeconfig "$work"/data/*code "$work"/data/nodes/s1/pods/*
# These files include the CAs that this machine trusts. A node writes them again.
rm -rf "$work"/data/nodes/s1/system-files
# Since format 2 the CA's key encrypts the Secrets. This CA protects nothing else.
[ "$format" -eq 1 ] || tar -xf "$work/backup.tar" -C "$work/data" pki
tar -czf "$archive" -C "$work" data "$@"
