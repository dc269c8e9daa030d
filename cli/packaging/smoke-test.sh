#!/usr/bin/env bash
# Checks an installed Euston: starts a new cluster, runs an application and sends it a request.
#
#   cli/packaging/smoke-test.sh GUEST.wasm [COMMAND...]    deploys this HTTP guest
#   cli/packaging/smoke-test.sh --shop [COMMAND...]        starts the example of a package, on port 30080
#
# COMMAND runs Euston and defaults to `euston`. The cluster listens on API_PORT (6443) and AGENT_PORT (10250).
# This script also runs on macOS, which has bash 3.2 and no `timeout`.
set -euo pipefail

guest=${1:?usage: $0 GUEST.wasm|--shop [COMMAND...]}
shift
(($#)) || set -- euston

fail() {
    echo "smoke test failed: $*" >&2
    exit 1
}

is_running() {
    kill -0 "$cluster" 2>/dev/null
}

# Stops the cluster within 30 s, and returns its exit status.
stop() {
    local deadline=$((SECONDS + 30))
    kill "$cluster" 2>/dev/null || true
    while is_running; do
        ((SECONDS < deadline)) || kill -KILL "$cluster"
        sleep 0.1
    done
    wait "$cluster"
}

[[ $guest == --shop || -f $guest ]] || fail "$guest is not a file"
work=$(mktemp -d)
flags=(--data-dir "$work/data")
[[ $guest != --shop ]] || flags=(--example shop)
"$@" dev "${flags[@]}" --api-port "${API_PORT:-6443}" --agent-port "${AGENT_PORT:-10250}" \
    --ingress-http off --ingress-https off -o json >"$work/ready" &
cluster=$!
trap '! is_running || stop || true; rm -rf "$work"' EXIT
deadline=$((SECONDS + 300))
until [[ -s $work/ready ]]; do
    is_running || fail "the cluster exited before it was ready"
    ((SECONDS < deadline)) || fail "the cluster was not ready after 300 s"
    sleep 0.1
done

url=http://127.0.0.1:30080/
[[ $guest == --shop ]] || url=$("$@" deploy "$guest" --kubeconfig "$work/data/kubeconfig" --timeout 5m)
curl --fail --silent --show-error --noproxy '*' --max-time 60 "$url"

stop || fail "the cluster exited with status $?"
echo "smoke test passed: $("$@" --version)"
