#!/usr/bin/env bash
# Sends typical requests to a new cluster of SERVER, and fails if one does. CLIENT deploys the applications.
# shellcheck source=cli/packaging/common.sh
. "$(dirname "$0")/common.sh"

(($# == 2)) || fail "usage: $0 SERVER CLIENT"
server=$1 client=$2
examples=$(cd "$(dirname "$0")/../../wasm-examples" && pwd)
"$examples/build.sh" echo-server hello hello-p3 resident tally >&2

read -r api agent http https < <(python3 -c '
import socket
print(*(one.getsockname()[1] for one in [socket.create_server(("127.0.0.1", 0)) for _ in range(4)]))')
work=$(mktemp -d)
# Keeps the user's commands from finding this cluster.
export XDG_RUNTIME_DIR=$work
timeout --foreground --kill-after 120 900 "$server" dev --nodes 2 --data-dir "$work/data" --api-port "$api" --agent-port "$agent" \
    --ingress-http "$http" --ingress-https "$https" --eviction-hard '' -o json >"$work/ready" &
cluster=$!
trap 'kill "$cluster" 2>/dev/null && wait; rm -rf "$work"' EXIT
until [[ -s $work/ready ]]; do
    kill -0 "$cluster" 2>/dev/null || fail "the cluster exited before it was ready"
    sleep 0.1
done

# Takes the arguments of wrk.
load() {
    local report
    report=$(wrk --threads 1 --connections 32 --duration 1s --timeout 30s "$@")
    [[ $report != *Non-2xx* && $report != *'Socket errors'* && $report != *' 0 requests in'* ]] || fail "requests failed: $report"
}

# deploy GUEST NAME [FLAG...]: prints the application's URL.
deploy() {
    "$client" deploy "$examples/dist/$1.wasm" --name "$2" --kubeconfig "$work/data/kubeconfig" --timeout 5m "${@:3}"
}

# One node has the pod, and the other forwards to it.
load_both_nodes() {
    local port_and_path=${1##*:}
    load "http://127.0.0.1:$port_and_path"
    load "http://127.0.0.2:$port_and_path"
    load --connections 1 "$1"
}

for guest in hello hello-p3; do
    for requests in 1 128; do
        url=$(deploy "$guest" "$guest-$requests" --sandbox-requests "$requests")
        load_both_nodes "$url"
    done
done
load --header 'Connection: close' "$url"
url=$(deploy resident resident)
load_both_nodes "${url%/}/count"
url=$(deploy echo-server socket --port 3000)
load_both_nodes "$url"
url=$(deploy tally tally --sandbox-requests 128)
load "${url%/}/fill?bytes=16"
load_both_nodes "${url%/}/get"
deploy hello-p3 site --sandbox-requests 128 --replicas 2 --domain site.localhost >/dev/null
load --header 'Host: site.localhost' "http://127.0.0.1:$http/"
load --header 'Host: site.localhost' "https://127.0.0.1:$https/"

kill "$cluster"
wait "$cluster" || fail "the cluster exited with status $?"
