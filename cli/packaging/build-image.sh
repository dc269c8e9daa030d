#!/usr/bin/env bash
# Builds the container image as an archive of an OCI image layout, without a container engine. build.sh runs it.
# The image has no base: it takes glibc, libgcc_s and Mozilla's CA certificates from this machine's Debian or Ubuntu packages.
#
#   build-image.sh TREE VERSION ARCHITECTURE FILE
# shellcheck source=cli/packaging/common.sh
. "$(dirname "$0")/common.sh"
tree=$1 version=$2 architecture=$3 package=$4
export LC_ALL=C
uid=65532 home=/var/lib/euston
rootfs=$tree.rootfs layout=$tree.oci layer=$tree.layer

mkdir -p "$rootfs"/{etc/ssl/certs,usr/share,var/lib/dpkg/status.d} "$layout/blobs/sha256"
install -d -m 1777 "$rootfs/tmp"
cp -al "$tree/bin" "$rootfs/usr"
cp -al "$tree"/share/{doc,euston} "$rootfs/usr/share"

mapfile -t libraries < <(env -u LD_LIBRARY_PATH -u LD_PRELOAD ldd "$tree/bin/euston" | grep -o '/[^ ]*')
libc=$(printf '%s\n' "${libraries[@]}" | grep '/libc\.so\.6$') || fail "ldd finds no glibc for $tree/bin/euston"
# Before 2.34, glibc loads these to resolve names.
libraries+=("${libc%/*}"/lib{nss_dns,nss_files,resolv}.so.2)
for library in "${libraries[@]}"; do
    install -D "$library" "$rootfs$library"
done
echo 'hosts: files dns' >"$rootfs/etc/nsswitch.conf"
printf '%s\n' root:x:0:0::/:/sbin/nologin "euston:x:$uid:$uid::$home:/sbin/nologin" >"$rootfs/etc/passwd"
printf '%s\n' root:x:0: "euston:x:$uid:" >"$rootfs/etc/group"
# Not this machine's bundle, which may have private CAs.
awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$rootfs/etc/ssl/certs/ca-certificates.crt"

# The licences of those files, and their exact packages for vulnerability scanners and for finding the source.
install -m644 /etc/os-release "$rootfs/etc"
install -Dm644 -t "$rootfs/usr/share/common-licenses" /usr/share/common-licenses/{GPL-2,GPL-3,LGPL-2.1}
for name in "libc6:$architecture" "libgcc-s1:$architecture" ca-certificates; do
    install -Dm644 -t "$rootfs/usr/share/doc/${name%:*}" "/usr/share/doc/${name%:*}/copyright"
    dpkg-query --status "$name" >"$rootfs/var/lib/dpkg/status.d/${name%:*}"
    # shellcheck disable=SC2016 # These are fields of dpkg-query.
    dpkg-query --show --showformat '${Package}: apt-get source ${source:Package}=${source:Version}\n' "$name"
done >"$rootfs/usr/share/doc/SOURCES"

archive --directory "$rootfs" . >"$layer"
# A new volume takes the owner of this directory.
install -d -m 700 "$rootfs$home"
tar --append --file "$layer" --directory "$rootfs" --owner="$uid" --group="$uid" --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" ".$home"

# Stores standard input as a blob, and prints its digest.
store() {
    local digest
    digest=$(cat >"$layout/blob" && digest <"$layout/blob")
    mv "$layout/blob" "$layout/blobs/sha256/$digest"
    echo "$digest"
}

# Prints the members of the descriptor of a blob, given its media type and digest.
describe() {
    echo "\"mediaType\": \"application/vnd.oci.image.$1\", \"digest\": \"sha256:$2\", \"size\": $(stat -c %s "$layout/blobs/sha256/$2")"
}

uncompressed=$(digest <"$layer")
compressed=$(compress <"$layer" | store)
config=$(
    store <<EOF
{
  "created": "$(date --utc --date "@$SOURCE_DATE_EPOCH" +%FT%TZ)",
  "os": "linux",
  "architecture": "$architecture",
  "config": {
    "User": "$uid:$uid",
    "Env": ["PATH=/usr/bin", "HOME=$home"],
    "Entrypoint": ["/usr/bin/euston"],
    "Cmd": ["server"],
    "WorkingDir": "$home",
    "Volumes": {"$home": {}},
    "Labels": {"org.opencontainers.image.title": "Euston", "org.opencontainers.image.version": "$version"}
  },
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$uncompressed"]}
}
EOF
)
manifest=$(
    store <<EOF
{
  "schemaVersion": 2,
  "mediaType": "application/vnd.oci.image.manifest.v1+json",
  "config": {$(describe config.v1+json "$config")},
  "layers": [{$(describe layer.v1.tar+gzip "$compressed")}]
}
EOF
)
# With `localhost`, a missing image is never pulled from another party's registry.
reference=localhost/euston:$version
cat >"$layout/index.json" <<EOF
{
  "schemaVersion": 2,
  "mediaType": "application/vnd.oci.image.index.v1+json",
  "manifests": [{
    $(describe manifest.v1+json "$manifest"),
    "platform": {"os": "linux", "architecture": "$architecture"},
    "annotations": {"io.containerd.image.name": "$reference", "org.opencontainers.image.ref.name": "$version"}
  }]
}
EOF
echo '{"imageLayoutVersion": "1.0.0"}' >"$layout/oci-layout"
# Without the containerd image store, `docker load` reads only this file.
cat >"$layout/manifest.json" <<EOF
[{"Config": "blobs/sha256/$config", "RepoTags": ["$reference"], "Layers": ["blobs/sha256/$compressed"]}]
EOF
archive --directory "$layout" blobs index.json manifest.json oci-layout >"$package"
rm -r "$layer" "$layout"
