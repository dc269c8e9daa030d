#!/bin/sh
# Stores what format 4 adds in the cluster of make-fixture.sh.
#
#   fill.sh RELEASED_BINARY WORK_DIRECTORY
set -eu
euston=$1 work=$2
here=$(dirname "$0")
cp -r "$here/migrations" "$here/packer" "$here/site" "$work"
kubectl apply -f "$here/objects.yaml"

# Adds the current time and the amount at that time to the file `times`. History has a resolution of one second.
note_time() {
    sleep 2
    echo "$(date +%s) $1" >>"$work/times"
    sleep 2
}
"$euston" db migrations apply shop --dir "$work/migrations"
note_time 700
"$euston" db execute shop 'UPDATE prices SET amount = 1'
note_time 1
read -r first _ <"$work/times"
"$euston" db restore shop --to "$first" --yes
note_time 700
"$euston" db execute shop 'UPDATE prices SET amount = amount + 50'

"$euston" db execute gone --create "CREATE TABLE notes (text TEXT); INSERT INTO notes VALUES ('kept')"
mkdir "$work/jar"
printf kept >"$work/jar/note"
tar -cf "$work/blobs.tar" -C "$work" jar
"$euston" db import files.wasi.blobstore "$work/blobs.tar"
"$euston" db import gone.wasi.blobstore "$work/blobs.tar"
"$euston" db delete gone
"$euston" db delete gone.wasi.blobstore

"$euston" deploy "$work/site/public" --name pages --node-port 30084
"$euston" deploy "$work/site"
volume=$(kubectl get pvc/sized -o jsonpath='{.spec.volumeName}')
printf kept >"$work/data/nodes/s1/volumes/$volume/note"

# Only the second release has a schedule.
"$euston" deploy "$work/packer"
cat >>"$work/packer/euston.toml" <<'TOML'
[[events.schedules]]
name = "restock"
schedule = "0 4 1 6 *"
path = "/restock"
TOML
"$euston" deploy "$work/packer"
kubectl wait trigger/packer-orders trigger/paused trigger/retries pingsource/packer-restock --for=condition=Ready

queue_has() {
    kubectl wait "trigger/$1" --for="jsonpath={.status.queue.$2}=$3" --timeout 60s
}
order='{"cookie": "oat"}'
"$euston" event pause paused
queue_has paused state Paused
"$euston" event send --type shop.order --id dead --data '{"cake": "carrot"}'
"$euston" event send --type shop.order --id delayed --data "$order" --delay 2d
for number in 1 2 3; do
    "$euston" event send --type shop.paused --id "paused-$number" --data "$order"
    "$euston" event send --type shop.retried --id "retried-$number" --data "$order"
done
queue_has packer-orders deadLetters 1
queue_has paused backlog 3
queue_has retries delayed 3
kubectl patch trigger/retries --type merge -p '{"spec": {"subscriber": {"ref": {"name": "packer"}, "uri": "/"}}}'
kubectl wait trigger/retries --for=condition=Ready
note_time 750
