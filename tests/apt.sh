# shellcheck shell=sh
# For the fetch scripts: unpacks the distribution's packages without root, and installs and starts nothing.
# It uses private package lists, because the system's may be empty or stale and only root can update them.
# Scripts that run in sequence update them once if EUSTON_APT_LISTS names a directory, which is empty at first.

# apt_prepare DEST: changes to a temporary directory beside DEST, so that a rename to DEST is atomic, and fetches the lists.
apt_prepare() {
    if ! command -v apt-get >/dev/null || ! command -v dpkg-deb >/dev/null; then
        echo "${0##*/}: apt-get or dpkg-deb not found; this needs Debian or Ubuntu" >&2
        exit 1
    fi
    mkdir -p "$(dirname "$1")"
    apt_work=$(mktemp -d "$1.XXXXXX")
    trap 'rm -rf "$apt_work"' EXIT
    trap 'exit 1' INT TERM
    cd "$apt_work" || exit
    mkdir -p lists/partial cache
    # The system's hooks and further indexes serve only its own lists.
    printf '#clear %s;\n' APT::Update::Post-Invoke APT::Update::Post-Invoke-Success Acquire::IndexTargets::deb::DEP-11 >apt.conf
    if [ -n "${EUSTON_APT_LISTS:-}" ] && cp -p "$EUSTON_APT_LISTS"/*_* lists/ 2>/dev/null; then
        return
    fi
    # The update then fetches only lists that have changed.
    cp -p /var/lib/apt/lists/*_* lists/ 2>/dev/null || true
    apt_run apt-get -qq update
    [ -z "${EUSTON_APT_LISTS:-}" ] || cp -p lists/*_* "$EUSTON_APT_LISTS"
}

# apt_run apt-get|apt-cache ARGS...
apt_run() {
    apt_tool=$1
    shift
    # Container images turn the package cache off, and each command would parse the lists again.
    "$apt_tool" -c "$apt_work/apt.conf" -o Dir::Cache::pkgcache=pkgcache.bin \
        -o Dir::State::Lists="$apt_work/lists" -o Dir::Cache="$apt_work/cache" -o Debug::NoLocking=1 \
        -o APT::Sandbox::User="$(id -un)" -o Acquire::Retries=3 -o Acquire::Languages=none "$@"
}

# apt_unpack PACKAGE...: leaves their files in ./root.
apt_unpack() {
    apt_run apt-get -qq download "$@"
    for apt_package in ./*.deb; do
        dpkg-deb --extract "$apt_package" root
        rm "$apt_package"
    done
}
