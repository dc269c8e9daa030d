# shellcheck shell=bash
# Settings and functions of build.sh and of the scripts that it runs.
set -euo pipefail
shopt -s inherit_errexit
umask 022

fail() {
    echo "error: $*" >&2
    exit 2
}

# Writes a tar archive that depends only on the files' names, modes and contents. Takes the arguments of tar.
archive() {
    tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$@"
}

# A gzip filter. The gzip program has no level 0.
compress() {
    python3 -c '
import gzip, shutil, sys
with gzip.GzipFile("", "wb", int(sys.argv[1]), sys.stdout.buffer, mtime=0) as out:
    shutil.copyfileobj(sys.stdin.buffer, out)' "$COMPRESSION_LEVEL"
}

# Prints the SHA-256 digest of standard input, twice as fast as Debian 12's sha256sum.
digest() {
    python3 -c '
import hashlib, sys
digest = hashlib.sha256()
while block := sys.stdin.buffer.read(1 << 20):
    digest.update(block)
print(digest.hexdigest())'
}
