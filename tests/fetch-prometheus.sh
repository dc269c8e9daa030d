#!/bin/sh
# Unpacks Debian's prometheus and promtool into target/tools/prometheus.
set -eu
cd "$(dirname "$0")/.."
. tests/apt.sh

dest=$PWD/target/tools/prometheus
[ ! -d "$dest" ] || exit 0

apt_prepare "$dest"
apt_unpack prometheus
# Some releases package promtool separately.
[ -e root/usr/bin/promtool ] || apt_unpack promtool

mkdir bin
mv root/usr/bin/prometheus root/usr/bin/promtool bin/
bin/promtool --version >/dev/null
mv bin "$dest"
