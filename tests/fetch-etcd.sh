#!/bin/sh
# Unpacks the distribution's etcd and etcdctl, for the tests and benchmarks of raft-store/etcd.
#
#   tests/fetch-etcd.sh [DIR]       DIR: default target/tools/etcd
#
# Leaves DIR/etcd and DIR/etcdctl, and prints DIR. Does nothing if they are there and run.
set -eu

root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
dir=${1:-$root/target/tools/etcd}
# shellcheck source=tests/apt.sh
. "$root/tests/apt.sh"

works() {
    ETCDCTL_API=3 "$dir/etcdctl" version 2>/dev/null | grep -q '^etcdctl version: 3\.' &&
        "$dir/etcd" --version 2>/dev/null | grep -q '^etcd Version: 3\.'
}

if ! works; then
    mkdir -p "$dir"
    dir=$(CDPATH='' cd -- "$dir" && pwd)
    apt_prepare "$dir/.fetch"
    apt_unpack etcd-client etcd-server
    mv root/usr/bin/etcd root/usr/bin/etcdctl "$dir/"
    if ! works; then
        echo "fetch-etcd.sh: the programs in $dir do not run, or are not version 3" >&2
        exit 1
    fi
fi
echo "$dir"
