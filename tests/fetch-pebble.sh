#!/bin/sh
# Unpacks Debian's Pebble, an ACME server for tests, into target/tools/pebble.
set -eu
cd "$(dirname "$0")/.."
. tests/apt.sh

dest=$PWD/target/tools/pebble
[ ! -d "$dest" ] || exit 0

apt_prepare "$dest"
apt_unpack pebble
mv root/usr/bin "$dest"
