#!/bin/sh
# Unpacks Debian's PostgreSQL, MariaDB and Redis servers into target/tools/databases, with the
# libraries that this machine lacks. Needs apt but not root; installs and starts nothing.
set -eu
cd "$(dirname "$0")/.."

dest=$PWD/target/tools/databases
[ ! -d "$dest" ] || exit 0
if ! command -v apt-get >/dev/null 2>&1; then
    echo "fetch-databases.sh: apt-get not found; the database tests need Debian or Ubuntu" >&2
    exit 1
fi

mkdir -p target/tools
work=$(mktemp -d "$dest.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial cache root

# Private package lists: the system's may be missing or stale, and only root can update them.
private() {
    tool=$1
    shift
    "$tool" -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work/cache" -o Debug::NoLocking=1 \
        -o APT::Sandbox::User="$(id -un)" -o Acquire::Retries=3 -o Acquire::Languages=none "$@"
}
private apt-get -qq update

postgres=$(private apt-cache depends postgresql | awk '$2 ~ /^postgresql-[0-9]+$/ { print $2; exit }')
# redis-server is a link to a binary of redis-tools.
servers="${postgres:?no postgresql package} mariadb-server-core redis-server redis-tools"
# shellcheck disable=SC2086 # lists of package names
plan=$(private apt-get --simulate --no-install-recommends install $servers)
# LLVM and Z3 only serve PostgreSQL's JIT. The C library must match the system's loader.
libraries=$(echo "$plan" | awk '$1 == "Inst" && $2 ~ /^lib/ && $2 !~ /^lib(llvm|z3|c6|c-)|perl/ { print $2 }')
# shellcheck disable=SC2086
private apt-get -qq download $servers $libraries

for package in ./*.deb; do
    dpkg-deb --extract "$package" root
done
rm -rf root/usr/lib/postgresql/*/lib/bitcode root/usr/share/doc root/usr/share/locale root/usr/share/man
chmod -R a+rX root
mv root "$dest"
