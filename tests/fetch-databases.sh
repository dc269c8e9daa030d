#!/bin/sh
# Unpacks Debian's PostgreSQL, MariaDB, Redis and Mosquitto servers into target/tools/databases, with the
# libraries that this machine lacks.
set -eu
cd "$(dirname "$0")/.."
. tests/apt.sh

dest=$PWD/target/tools/databases
[ ! -x "$dest/usr/sbin/mosquitto" ] || exit 0

apt_prepare "$dest"
postgres=$(apt_run apt-cache depends postgresql | awk '$2 ~ /^postgresql-[0-9]+$/ { print $2; exit }')
# redis-server is a link to a binary of redis-tools.
servers="${postgres:?no postgresql package} mariadb-server-core redis-server redis-tools mosquitto mosquitto-clients"
# shellcheck disable=SC2086 # lists of package names
plan=$(apt_run apt-get --simulate --no-install-recommends install $servers)
# LLVM and Z3 only serve PostgreSQL's JIT. The C library must match the system's loader.
libraries=$(echo "$plan" | awk '$1 == "Inst" && $2 ~ /^lib/ && $2 !~ /^lib(llvm|z3|c6|c-)|perl/ { print $2 }')
# shellcheck disable=SC2086
apt_unpack $servers $libraries

rm -rf root/usr/lib/postgresql/*/lib/bitcode root/usr/share/doc root/usr/share/locale root/usr/share/man
chmod -R a+rX root
rm -rf "$dest"
mv root "$dest"
