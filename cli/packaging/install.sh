#!/bin/sh
# Installs or upgrades Euston from the tarball for this machine, after verifying its SHA-256 checksum.
set -eu
umask 022

# build.sh sets these in the copy that it writes beside the packages.
version=''
release_url=''

usage() {
    echo "usage: install.sh [--prefix DIR] [--from DIR|URL]

  --prefix  Installs bin/euston, share and lib below this directory [default: ~/.local]
  --from    Location of the tarball and its .sha256 file [default: this script's directory${release_url:+, or $release_url}]"
}

fail() {
    echo "error: $*" >&2
    exit 1
}

has() {
    command -v "$1" >/dev/null
}

make_directory() {
    { mkdir -p "$1" && [ -w "$1" ]; } || fail "cannot write to $1, so nothing was installed; choose another --prefix, or use sudo"
}

parse_arguments() {
    prefix='' from=''
    while [ $# -gt 0 ]; do
        case $1 in
        -h | --help) usage && exit ;;
        --prefix) prefix=${2:-} ;;
        --from) from=${2:-} ;;
        *) fail "unknown argument $1; see --help" ;;
        esac
        [ -n "${2:-}" ] || fail "$1 needs a value"
        shift 2
    done
    [ -n "$prefix" ] || prefix=${HOME:?is not set; pass --prefix}/.local
    case $prefix in
    /*) prefix=${prefix%/} ;;
    *) prefix=$PWD/${prefix%/} ;;
    esac
}

# Sets `tarball` to the name of this machine's package, and `from` to its location.
select_tarball() {
    [ -n "$version" ] || fail "this is the template of install.sh; run the copy that cli/packaging/build.sh writes"
    platform="$(uname -s) $(uname -m)"
    case $platform in
    'Linux x86_64' | 'Linux aarch64') ;;
    *) fail "there is no package for $platform; build Euston with Cargo" ;;
    esac
    glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || fail "Euston needs glibc, and this machine has another C library; use the container image"
    tarball=euston-$version-${platform#Linux }-unknown-linux-gnu.tar.gz
    [ -z "$from" ] || return 0
    # A script that is piped to sh has no directory.
    [ ! -f "$0" ] || from=$(dirname -- "$0")
    [ -n "$from" ] && [ -f "$from/$tarball" ] || from=${release_url:-$from}
    [ -n "$from" ] || fail "pass --from with the directory or URL of $tarball"
}

# Copies a file of the release to $download.
fetch() {
    source=${from%/}/$1
    case $from in
    http://* | https://*)
        has curl || fail "downloading needs curl"
        # A download that starts with HTTPS is never redirected to HTTP.
        curl --fail --silent --show-error --location --proto-redir "=https,${from%%:*}" --connect-timeout 30 --speed-time 60 \
            --output "$download/$1" "$source"
        ;;
    *) [ -f "$source" ] && cp -- "$source" "$download/$1" ;;
    esac || fail "cannot get $source; nothing was installed"
}

verify() {
    expected=$(sed -n '1s/^\([0-9a-f]\{64\}\)\( .*\)\{0,1\}$/\1/p' "$download/$tarball.sha256")
    [ -n "$expected" ] || fail "$tarball.sha256 contains no SHA-256 checksum; nothing was installed"
    actual=$(sha256sum <"$download/$tarball")
    actual=${actual%% *}
    [ "$actual" = "$expected" ] || fail "the checksum of $tarball is $actual, but should be $expected; nothing was installed"
}

# Unpacks below the prefix, because the temporary directory may forbid running programs, and checks that the binary runs.
unpack() {
    make_directory "$prefix/"
    stage=$(mktemp -d "$prefix/.euston-install.XXXXXX")
    tar -xzf - --strip-components=1 -C "$stage" <"$download/$tarball" || fail "cannot unpack $tarball; nothing was installed"
    installed=$("$stage/bin/euston" --version 2>&1) && return
    case $installed in
    *GLIBC_*)
        needed=$(echo "$installed" | sed -n 's/GLIBC_ABI_DT_RELR/GLIBC_2.36/; s/.*GLIBC_2\.\([0-9]*\).*/\1/p' | sort -n | tail -n 1)
        fail "this package needs glibc 2.$needed or newer, and this machine has $glibc; nothing was installed"
        ;;
    *) fail "the binary does not run on this machine, so nothing was installed: $installed" ;;
    esac
}

install_files() {
    list=share/euston/installed-files
    # The binary is last, so that it is only replaced when everything else has been.
    files=$(cd "$stage" && find lib share -type f | sort && echo "$list" && echo bin/euston)
    echo "$files" >"$stage/$list"
    obsolete=$(grep -svxF -f "$stage/$list" "$prefix/$list") || true
    echo "$files" | sed 's|/[^/]*$||' | sort -u | while read -r dir; do
        make_directory "$prefix/$dir"
    done
    echo "$files" | while read -r file; do
        # The first move may cross file systems. The second is a rename, which a running program does not notice.
        mv -f "$stage/$file" "$prefix/$file.new.$$"
        mv -f "$prefix/$file.new.$$" "$prefix/$file"
    done
    echo "$obsolete" | while read -r file; do
        [ -z "$file" ] || rm -f "$prefix/$file"
    done
}

report() {
    echo "Installed $installed as $prefix/bin/euston"
    case :$PATH: in
    *:"$prefix/bin":* | *:"$prefix/bin/":*)
        found=$(command -v euston)
        cmp -s "$found" "$prefix/bin/euston" || echo "Another version comes first on your PATH: $found"
        ;;
    *) printf '%s\n' "$prefix/bin is not on your PATH. Add it with:" "  export PATH=\"$prefix/bin:\$PATH\"" ;;
    esac
}

# A function, so that a partial download of this script does nothing.
main() {
    parse_arguments "$@"
    select_tarball
    download='' stage=''
    trap 'rm -rf ${download:+"$download"} ${stage:+"$stage"}' EXIT
    trap 'exit 1' HUP INT TERM
    download=$(mktemp -d)
    fetch "$tarball.sha256"
    fetch "$tarball"
    verify
    unpack
    install_files
    report
}

main "$@"
