#!/bin/sh
# Fetches the clients that others wrote, for the end-to-end tests: Python's `kubernetes`,
# npm's `@kubernetes/client-node`, and the CloudEvents SDKs of both.
#
#   tests/fetch-clients.sh [DIR]       DIR: default target/tools/clients
#
# Leaves DIR/python (a virtual environment) and DIR/node (node_modules, and a link to the
# Node.js of fetch-node.sh). Does nothing for what
# is there in the right version. What cannot be fetched is said, and the other is fetched
# nevertheless; the exit code is 1 then. (Helm and kubectl come from fetch-kubectl.sh.)
set -u

python_client=37.0.2
node_client=2.0.1
python_events=2.2.0
node_events=10.0.0
root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
dir=${1:-$root/target/tools/clients}
missing=0

say() {
    echo "fetch-clients: $*" >&2
    missing=1
}

python_works() {
    "$dir/python/bin/python" -c "import cloudevents, kubernetes, sys
sys.exit((kubernetes.__version__, cloudevents.__version__) != ('$python_client', '$python_events'))" 2>/dev/null
}

fetch_python() {
    command -v python3 >/dev/null || { say "python3 with pip is needed for the Python client"; return; }
    rm -rf "$dir/python"
    "$root/tests/fetch-pypi.sh" "$dir/python" "kubernetes==$python_client" "cloudevents==$python_events" ||
        { say "uv could not install kubernetes $python_client and cloudevents $python_events; is PyPI reachable?"; return; }
    python_works || say "kubernetes and cloudevents are installed but do not import"
}

node_works() {
    [ -x "$dir/node/node" ] && grep -q "\"version\": \"$node_client\"" "$dir/node/node_modules/@kubernetes/client-node/package.json" 2>/dev/null &&
        grep -q "\"version\": \"$node_events\"" "$dir/node/node_modules/cloudevents/package.json" 2>/dev/null
}

fetch_node() {
    command -v npm >/dev/null || { say "npm is needed for the Node.js client"; return; }
    mkdir -p "$dir/node"
    # Its own package.json, so that npm looks for no other above it.
    echo '{"private": true}' >"$dir/node/package.json"
    npm install --silent --no-fund --no-audit --prefix "$dir/node" "@kubernetes/client-node@$node_client" "cloudevents@$node_events" ||
        { say "npm could not install @kubernetes/client-node $node_client and cloudevents $node_events; is its registry reachable?"; return; }
    node=$("$root/tests/fetch-node.sh") || { say "Node.js could not be fetched"; return; }
    ln -sf "$node" "$dir/node/node"
    node_works || say "npm installed other versions, or Node.js does not run"
}

mkdir -p "$dir"
python_works || fetch_python
node_works || fetch_node
exit $missing
