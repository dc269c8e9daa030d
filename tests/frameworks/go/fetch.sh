#!/bin/sh
# Prepares DIR for the tests of Go: a vendor folder from the sources in Debian 13, so that no module proxy is needed,
# the native and Wasm builds of the programs here, and `env`. Needs `tests/fetch-toolchains.sh go`.
#
#   fetch.sh DIR [PROGRAM...]
#   fetch.sh DIR --previous      only the older supported release of Go, as DIR/previous/bin/go
set -eu
here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
mkdir -p "$1"
dir=$(CDPATH='' cd -- "$1" && pwd)
shift
cd "$here/../../.."
root=$PWD
. tests/apt.sh

libraries='filippo-edwards25519 github-beorn7-perks github-cespare-xxhash github-coreos-bbolt github-fsnotify-fsnotify github-go-chi-chi
github-go-sql-driver-mysql github-golang-protobuf-1-5 github-gomodule-redigo github-gorilla-websocket github-jackc-chunkreader-v2
github-jackc-pgconn github-jackc-pgio github-jackc-pgpassfile github-jackc-pgproto3-v2 github-jackc-pgservicefile github-jackc-pgtype
github-jackc-pgx-v4 github-klauspost-compress github-mattn-go-isatty github-mattn-go-sqlite3 github-munnerz-goautoneg
github-prometheus-client-golang github-prometheus-client-model github-prometheus-common github-prometheus-procfs github-sirupsen-logrus
golang-x-crypto golang-x-net golang-x-sys golang-x-text google-genproto google-grpc google-protobuf'

# Sets `mirror` to the mirror of Debian in apt's sources. Ubuntu has none there, so its default for Debian applies.
find_mirror() {
    # The label excludes the archive of security updates.
    # shellcheck disable=SC2016 # a field of apt
    mirror=$(apt_run apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Component: main' | sed -n 1p)
    [ -z "$mirror" ] || return 0
    apt_unpack python-apt-common
    mirror=$(awk '$1 == "BaseURI:" { print $2; exit }' root/usr/share/python-apt/templates/Debian.info)
    : "${mirror:?found no mirror of Debian; add one to the sources of apt}"
}

# use_suite NAME: as apt_prepare, but for a suite of Debian whatever this machine runs.
use_suite() {
    apt_prepare "$dir/apt"
    find_mirror
    apt_unpack debian-archive-keyring
    keys=$PWD/root/usr/share/keyrings/debian-archive-keyring.gpg
    echo "deb [signed-by=$keys] $mirror $1 main" >suite.list
    printf 'Dir::Etc::SourceList "%s";\nDir::Etc::SourceParts "-";\n' "$PWD/suite.list" >suite.conf
    export APT_CONFIG="$PWD/suite.conf"
    apt_run apt-get -qq update
}

if [ "$*" = --previous ]; then
    [ ! -d "$dir/previous" ] || exit 0
    use_suite trixie-backports
    apt_unpack golang-1.26-go golang-1.26-src
    ln -s usr/lib/go-1.26/bin root/bin
    mv root "$dir/previous"
    exit
fi

[ -d "$dir/module/vendor" ] || (
    use_suite trixie
    # shellcheck disable=SC2046,SC2086 # lists of package names
    apt_unpack $(printf 'golang-%s-dev ' $libraries)
    # Debian 13 lacks this driver. The adapter replaces all its files.
    mkdir -p root/usr/share/gocode/src/modernc.org/sqlite
    echo 'package sqlite' >root/usr/share/gocode/src/modernc.org/sqlite/sqlite.go
    python3 "$here/vendor.py" root/usr/share/gocode/src module
    # A patch of Debian omits the major version.
    sed -i 's,cespare/xxhash",cespare/xxhash/v2",' module/vendor/github.com/klauspost/compress/zstd/*.go
    mv module "$dir/module"
)

goroot=$("${EUSTON_TOOLCHAINS:-$root/target/tools/toolchains}/python/bin/go" env GOROOT)
# Go's build cache is not under DIR, because every build changes it.
settings="GOFLAGS=-trimpath GOPROXY=off GOTOOLCHAIN=local CGO_ENABLED=0"
# shellcheck disable=SC2086 # a list of assignments
printf '%s\n' "PATH=$goroot/bin:$root/target/tools/kubectl-1.37:$PATH" "GOCACHE=$("$goroot/bin/go" env GOCACHE)" $settings >"$dir/env"
# shellcheck disable=SC2086,SC2163
export PATH="$goroot/bin:$PATH" $settings

cd "$dir/module"
rm -rf interpreter
cp -R "$here/../system/interpreter" .
for program; do
    rm -rf "$program"
    cp -R "$here/$program" .
    sh "$root/cli/builder/src/go/adapter/build.sh" -o "$dir/$program.wasm" "./$program"
    go build -buildvcs=false -o "$dir/$program" "./$program"
done
