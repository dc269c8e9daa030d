#!/usr/bin/env bash
# Builds a tarball, a Debian package and their checksums for Linux. See docs/guides/install.md.
set -euo pipefail
umask 022

usage() {
    echo "usage: $0 [--target TRIPLE] [--binary FILE] [--runner COMMAND] [--out DIR]

  --target  x86_64-unknown-linux-gnu or aarch64-unknown-linux-gnu [default: this machine]
  --binary  Package this file instead of building a release binary
  --runner  Command that runs a binary of another architecture, as in 'qemu-aarch64 -L /usr/aarch64-linux-gnu'
  --out     Output directory [default: target/packages]"
}

fail() {
    echo "error: $*" >&2
    exit 2
}

root=$(cd "$(dirname "$0")/../.." && pwd)
files=$root/cli/packaging
target_dir=${CARGO_TARGET_DIR:-$root/target}
host=$(rustc --print host-tuple)
target=$host binary='' runner=() out=$target_dir/packages
while (($#)); do
    case $1 in
    -h | --help) usage && exit ;;
    --target | --binary | --runner | --out) (($# > 1)) || fail "$1 needs a value" ;;
    *) fail "unknown argument $1; see --help" ;;
    esac
    case $1 in
    --target) target=$2 ;;
    --binary) binary=$2 ;;
    --runner) read -ra runner <<<"$2" ;;
    --out) out=$2 ;;
    esac
    shift 2
done

case $target in
x86_64-unknown-linux-gnu) architecture=amd64 machine=X86-64 ;;
aarch64-unknown-linux-gnu) architecture=arm64 machine=AArch64 ;;
*) fail "there are no packages for $target; use cargo install" ;;
esac
[[ $target == "$host" || ${#runner[@]} -gt 0 ]] || fail "$target needs --runner, to generate man pages and completions"
for tool in dpkg-deb readelf; do
    command -v "$tool" >/dev/null || fail "$tool is missing; install dpkg and binutils"
done

cargo=(--locked --manifest-path "$root/Cargo.toml" --package euston)
if [[ -z $binary && $target == "$host" ]]; then
    cargo build --release "${cargo[@]}" --target-dir "$target_dir"
    binary=$target_dir/release/euston
elif [[ -z $binary ]]; then
    cargo build --release "${cargo[@]}" --target-dir "$target_dir" --target "$target"
    binary=$target_dir/$target/release/euston
fi
[[ $(LC_ALL=C readelf --file-header "$binary") == *"$machine"* ]] || fail "$binary is not a program for $target"

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
install -D "$binary" "$stage/tree/bin/euston"
euston() {
    "${runner[@]}" "$stage/tree/bin/euston" "$@"
}
version=$(euston --version)
version=${version#euston }
# File times in both archives, so that the same inputs give the same bytes.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

# Prints the licence of each crate in the binary, with the texts that the crate ships.
third_party_licenses() {
    cargo tree "${cargo[@]}" --target "$target" --edges normal,no-proc-macro --prefix none --format '{p}|{l}' |
        sed 's/ (\*)$//' | grep -v ' (/' | LC_ALL=C sort -u |
        while IFS='|' read -r package license; do
            printf '\n==== %s: %s\n\n' "$package" "$license"
            for source in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"${package/ v/-}"; do
                [[ -d $source ]] || continue
                find "$source" -maxdepth 1 -type f -iregex '.*/\(licen[cs]e\|copying\|notice\)[^/]*' -print0 |
                    LC_ALL=C sort -z | xargs -0 -r cat
                break
            done
        done
}

# The files that both archives have, relative to the installation prefix.
share=$stage/tree/share
mkdir -p "$share"/{bash-completion/completions,fish/vendor_completions.d,zsh/site-functions}
euston completion bash >"$share/bash-completion/completions/euston"
euston completion fish >"$share/fish/vendor_completions.d/euston.fish"
euston completion zsh >"$share/zsh/site-functions/_euston"
euston manual --man "$share/man/man1"
install -Dm644 -t "$share/doc/euston" "$root"/{LICENSE,NOTICE}
third_party_licenses >"$share/doc/euston/THIRD-PARTY-LICENSES"
gzip -9n "$share"/man/man1/* "$share/doc/euston/THIRD-PARTY-LICENSES"
install -Dm644 -t "$share/doc/euston/prometheus" "$files"/prometheus/*
install -Dm644 -t "$share/euston" "$files"/{server,agent}.yaml
install -Dm755 "$root/control/cloud/aws/euston_cloud_aws.py" "$share/euston/euston-cloud-aws"
install -Dm644 -t "$stage/tree/lib/systemd/system" "$files"/euston-{server,agent}.service

mkdir -p "$out"
name=euston-$version-$target
tar --create --directory "$stage" --transform "s/^tree/$name/" --sort=name --owner=0 --group=0 --numeric-owner \
    --mtime="@$SOURCE_DATE_EPOCH" tree | gzip -n >"$out/$name.tar.gz"

deb=$stage/deb
mkdir -p "$deb"/{DEBIAN,etc/euston}
mv "$stage/tree/lib" "$deb/lib"
mv "$share"/euston/*.yaml "$deb/etc/euston"
# Version 0.1.0 installed the provider here.
ln -s /usr/share/euston/euston-cloud-aws "$deb/etc/euston/euston-cloud-aws"
mv "$share/zsh/site-functions" "$share/zsh/vendor-completions"
rm "$share/doc/euston/LICENSE"
{
    cat "$root/NOTICE"
    printf '\nEuston is licensed under the Apache License 2.0: /usr/share/common-licenses/Apache-2.0.\n'
} >"$share/doc/euston/copyright"
maintainer=${EUSTON_MAINTAINER:-Euston maintainers <euston@example.org>}
gzip -9n <"$root/CHANGELOG.md" >"$share/doc/euston/NEWS.gz"
gzip -9n >"$share/doc/euston/changelog.gz" <<EOF
euston (${version/-/\~}) stable; urgency=medium

  * The changes of each release are in NEWS.gz.

 -- $maintainer  $(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")
EOF
mv "$stage/tree" "$deb/usr"
install -t "$deb/DEBIAN" "$files"/debian/{postinst,prerm,postrm}
printf '/etc/euston/%s.yaml\n' agent server >"$deb/DEBIAN/conffiles"
(cd "$deb" && find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)
# Packed relocations need glibc 2.36.
glibc=$(readelf --version-info "$deb/usr/bin/euston" | sed 's/GLIBC_ABI_DT_RELR/GLIBC_2.36/' | grep -o 'GLIBC_[0-9.]\+' | sort -V | tail -n 1)
cat >"$deb/DEBIAN/control" <<EOF
Package: euston
Version: ${version/-/\~}
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk --apparent-size "$deb" | cut -f 1)
Depends: libc6 (>= ${glibc#GLIBC_}), libgcc-s1, passwd
Recommends: ca-certificates
Suggests: python3, python3-boto3
Section: admin
Priority: optional
Description: Kubernetes for WebAssembly
 A Raft-replicated control plane that schedules pods of Wasm programs onto
 nodes, which run them in wasmtime sandboxes. It is one binary, and works
 with stock kubectl and Helm.
EOF
package=euston_${version}_$architecture.deb
dpkg-deb --root-owner-group --build "$deb" "$out/$package" >/dev/null

for file in "$name.tar.gz" "$package"; do
    (cd "$out" && sha256sum "$file" >"$file.sha256")
    echo "$out/$file"
done
