#!/bin/sh
# Compiles ./build with the toolchain that the project selects, and runs it in the project's directory.
#
#   build.sh [-o FILE] [-test | -vet] PACKAGE
set -eu
adapter=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)

# Checked here, because an older release cannot compile ./build.
version=$(go env GOVERSION)
case $version in
go1.26.* | go1.27.*) ;;
*)
    echo "error: ${version:-this Go release} is not supported; install Go 1.26 or 1.27, or set GOTOOLCHAIN=go1.27.3" >&2
    exit 1
    ;;
esac

# The project's settings must not apply to this step. An empty value would not override those of `go env -w`.
root=$(go env GOROOT)
work=$(mktemp -d "${GOTMPDIR:-${TMPDIR:-/tmp}}/euston-go.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM
env GOROOT="$root" GOOS="$(go env GOHOSTOS)" GOARCH="$(go env GOHOSTARCH)" GOFLAGS='-buildvcs=false -trimpath' GOWORK=off \
    GO111MODULE=on GOTOOLCHAIN=local CGO_ENABLED=0 "$root/bin/go" -C "$adapter" build -o "$work/build" ./build
"$work/build" -adapter "$adapter" -work "$work" "$@"
