#!/bin/sh
# Stores what format 5 adds in the cluster of make-fixture.sh, which restarts the server between the two parts.
#
#   fill.sh RELEASED_BINARY WORK_DIRECTORY before-outage|after-outage
set -eu
euston=$1 work=$2 part=$3
here=$(dirname "$0")

# note_time DATABASE FILE adds the current time and the database's total to the file. History has a resolution of one second.
note_time() {
    total=$("$euston" db execute "$1" 'SELECT * FROM total')
    sleep 2
    echo "$(date +%s) $(echo "$total" | tail -n 1)" >>"$work/$2"
    sleep 2
}

change_ledger() {
    for sql; do
        "$euston" db execute ledger "$sql"
    done
    note_time ledger times
}

begin_ledger() {
    "$euston" db migrations apply ledger --dir "$here/migrations"
    mkdir "$work/migrations"
    cat "$here"/migrations/*.sql >"$work/migrations/0002_all.sql"
    "$euston" db migrations squash ledger --dir "$work/migrations" --file 0002_all --through 0002_rows
    note_time ledger times
    # History has different encodings for bytes that change, bytes that move within a page, and whole pages.
    change_ledger 'UPDATE prices SET amount = 1000 WHERE id = 7' "UPDATE prices SET note = note || ' with ginger' WHERE id = 9"
    change_ledger 'UPDATE prices SET amount = 100 * amount, note = note || note'
}

finish_ledger() {
    before_outage=$(tail -n 1 "$work/times")
    change_ledger 'DELETE FROM prices WHERE id > 50' VACUUM
    "$euston" db restore ledger --to "${before_outage% *}" --yes
    change_ledger 'UPDATE prices SET amount = 1 WHERE id = 300'
}

outgrow_history() {
    "$euston" db execute coarse --create "@$here/coarse.sql"
    kubectl annotate database coarse.default euston.dev/history-size=1Mi
    note_time coarse coarse-times
    # Each update saves 25 KB.
    for number in $(seq 60); do
        "$euston" db execute coarse 'UPDATE pages SET number = number + 1, data = (SELECT data FROM noise WHERE id = (number + 1) % 7)'
        sleep 1
        [ "$number" -ne 59 ] || note_time coarse coarse-times
    done
}

deploy_pages() {
    cp -r "$here/pages" "$work"
    mkdir "$work/pages/assets"
    for asset in app-B7xq2LkD.js app-C9mw4TzR.js; do
        echo "// $asset" >"$work/pages/assets/$asset"
        "$euston" deploy "$work/pages" --name pages --node-port 30084
        rm "$work/pages/assets/$asset"
    done
}

deploy_shop() {
    cp -r "$here/shop" "$work"
    "$euston" deploy "$work/shop" --env NAME=one
    cat >>"$work/shop/euston.toml" <<'TOML'
[gateway]
password-secret = "login"

[[workers]]
name = "mail"
command = "deaf 25"
TOML
    "$euston" deploy "$work/shop" --env NAME=two
    if "$euston" deploy "$work/shop" --env NAME=three -- unknown; then
        echo "the third release of shop must fail" >&2
        exit 1
    fi
}

store_events() {
    cp -r "$here/../format-4/packer" "$work"
    "$euston" deploy "$work/packer"
    kubectl wait trigger/packer-orders --for=condition=Ready
    "$euston" event pause packer-orders
    kubectl wait trigger/packer-orders --for='jsonpath={.status.queue.state}=Paused' --timeout 60s
    order='{"cookie": "oat"}'
    for id in default-1 default-2 default-3 late-1 late-2 late-3; do
        "$euston" db execute ledger "INSERT INTO euston_events (id, type, broker, data) VALUES ('$id', 'shop.order', '${id%-*}', '$order')"
    done
    "$euston" event send --type shop.order --id keyed --data "$order" --idempotency-key order-44
    kubectl wait trigger/packer-orders --for='jsonpath={.status.queue.backlog}=4' --timeout 60s
}

if [ "$part" = before-outage ]; then
    begin_ledger
    exit
fi
kubectl apply -f "$here/objects.yaml"
"$euston" deploy "$work/dist/resident.wasm" --name counter --node-port 30086 --scale-to-zero 60s
finish_ledger
outgrow_history
deploy_pages
deploy_shop
kubectl wait deployment/counter --for='jsonpath={.spec.replicas}=0' --timeout 120s
# This is last, because an idempotency key expires after 10 minutes of the cluster's running time.
store_events
