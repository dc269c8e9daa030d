#!/usr/bin/env bash
# Builds the Debian package. build.sh runs it.
#
#   build-deb.sh TREE VERSION ARCHITECTURE GLIBC FILE
# shellcheck source=cli/packaging/common.sh
. "$(dirname "$0")/common.sh"
tree=$1 version=${2/-/\~} architecture=$3 glibc=$4 package=$5
root=$(cd "$(dirname "$0")/../.." && pwd)

deb=$tree.deb
share=$deb/usr/share
mkdir -p "$deb"/{DEBIAN,etc/euston}
cp -al "$tree" "$deb/usr"
mv "$deb/usr/lib" "$deb/lib"
mv "$share"/euston/*.yaml "$deb/etc/euston"
# Version 0.1.0 installed the provider here.
ln -s /usr/share/euston/euston-cloud-aws "$deb/etc/euston/euston-cloud-aws"
mv "$share/zsh/site-functions" "$share/zsh/vendor-completions"
rm "$share/doc/euston/LICENSE"
{
    cat "$root/NOTICE"
    printf '\nEuston is licensed under the Apache License 2.0: /usr/share/common-licenses/Apache-2.0.\n'
} >"$share/doc/euston/copyright"

# The project has no email address. dpkg accepts a maintainer without one, but a changelog needs the angle brackets.
maintainer=${EUSTON_MAINTAINER:-Euston maintainers}
author=$maintainer
[[ $author == *'>' ]] || author+=' <>'
gzip -9n <"$root/CHANGELOG.md" >"$share/doc/euston/NEWS.gz"
gzip -9n >"$share/doc/euston/changelog.gz" <<EOF
euston ($version) stable; urgency=medium

  * The changes of each release are in NEWS.gz.

 -- $author  $(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")
EOF

install -t "$deb/DEBIAN" "$root"/cli/packaging/debian/{postinst,prerm,postrm}
printf '/etc/euston/%s.yaml\n' agent server >"$deb/DEBIAN/conffiles"
(cd "$deb" && find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)
cat >"$deb/DEBIAN/control" <<EOF
Package: euston
Version: $version
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk --apparent-size "$deb" | cut -f 1)
Depends: libc6 (>= $glibc), libgcc-s1 | libgcc1, passwd
Recommends: ca-certificates
Suggests: python3, python3-boto3
Section: admin
Priority: optional
Description: Kubernetes for WebAssembly
 A Raft-replicated control plane that schedules pods of Wasm programs onto
 nodes, which run them in wasmtime sandboxes. It is one binary, and works
 with stock kubectl and Helm.
EOF
# Ubuntu's default is zstd, which dpkg cannot read before Debian 12.
compressor=xz
((COMPRESSION_LEVEL)) || compressor=none
dpkg-deb --root-owner-group "-Z$compressor" --build "$deb" "$package" >/dev/null
