#!/bin/sh
# Unpacks Debian's Pebble, an ACME server for tests, into target/tools/pebble. Needs apt with current
# package lists but not root; installs and starts nothing.
set -eu
cd "$(dirname "$0")/.."

dest=$PWD/target/tools/pebble
[ ! -d "$dest" ] || exit 0

mkdir -p target/tools
work=$(mktemp -d "$dest.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
apt-get -qq -o APT::Sandbox::User="$(id -un)" download pebble
dpkg-deb --extract ./pebble_*.deb root
mv root/usr/bin "$dest"
