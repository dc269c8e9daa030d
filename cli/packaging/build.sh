#!/usr/bin/env bash
# Builds the packages for Linux, their checksums and install.sh. See docs/guides/install.md.
# shellcheck source=cli/packaging/common.sh
. "$(dirname "$0")/common.sh"

usage() {
    echo "usage: $0 [OPTIONS]

Builds a tarball with install.sh, a Debian package, a Python wheel and an OCI image.

  --target TRIPLE      x86_64-unknown-linux-gnu or aarch64-unknown-linux-gnu [default: this machine]
  --binary FILE        Package this file instead of building a release binary
  --guests DIR         Take the shop's guests from this directory instead of building them
  --runner COMMAND     Runs a binary of another architecture, as in 'qemu-aarch64 -L /usr/aarch64-linux-gnu'
  --max-glibc VERSION  Fail if the binary needs a newer glibc than this, as in 2.28
  --release-url URL    Where install.sh downloads the tarball if it is not in the script's directory
  --no-image           Omit the image, which needs Debian or Ubuntu on the target's architecture
  --no-compression     Build larger packages faster
  --out DIR            Output directory [default: target/packages]"
}

root=$(cd "$(dirname "$0")/../.." && pwd)
files=$root/cli/packaging
target_dir=${CARGO_TARGET_DIR:-$root/target}
host=$(rustc --print host-tuple)
target=$host binary='' guests='' runner=() max_glibc='' release_url='' image=true out=$target_dir/packages
export COMPRESSION_LEVEL=6
while (($#)); do
    option=$1
    shift
    case $option in
    -h | --help) usage && exit ;;
    --no-image) image=false && continue ;;
    --no-compression) COMPRESSION_LEVEL=0 && continue ;;
    --target | --binary | --guests | --runner | --max-glibc | --release-url | --out) [[ -n ${1:-} ]] || fail "$option needs a value" ;;
    *) fail "unknown argument $option; see --help" ;;
    esac
    case $option in
    --target) target=$1 ;;
    --binary) binary=$1 ;;
    --guests) guests=$1 ;;
    --runner) read -ra runner <<<"$1" ;;
    --max-glibc) max_glibc=$1 ;;
    --release-url) release_url=$1 ;;
    --out) out=$1 ;;
    esac
    shift
done

case $target in
x86_64-unknown-linux-gnu) architecture=amd64 machine=X86-64 ;;
aarch64-unknown-linux-gnu) architecture=arm64 machine=AArch64 ;;
*) fail "there are no packages for $target; use cargo install" ;;
esac
[[ $max_glibc =~ ^(2\.[0-9]+)?$ ]] || fail "--max-glibc must be a version such as 2.28"
[[ $release_url =~ ^(https?://[[:alnum:]._~:/%+-]+)?$ ]] || fail "--release-url must be an HTTP or HTTPS URL without a query or credentials"
[[ -z $binary || -f $binary ]] || fail "--binary $binary is not a file"
[[ $target == "$host" || ${#runner[@]} -gt 0 ]] || fail "$target needs --runner, to generate man pages and completions"
for tool in dpkg-deb readelf python3; do
    command -v "$tool" >/dev/null || fail "$tool is missing; install dpkg, binutils and python3"
done
if $image; then
    [[ $target == "$host" ]] || fail "the image contains this machine's glibc; pass --no-image for $target"
    [[ -d /usr/share/ca-certificates/mozilla ]] || fail "the image needs Debian's or Ubuntu's ca-certificates; install it, or pass --no-image"
fi

cargo=(--manifest-path "$root/Cargo.toml" --package euston)
if [[ -z $binary && $target == "$host" ]]; then
    cargo build --locked --release "${cargo[@]}" --target-dir "$target_dir"
    binary=$target_dir/release/euston
elif [[ -z $binary ]]; then
    cargo build --locked --release "${cargo[@]}" --target-dir "$target_dir" --target "$target"
    binary=$target_dir/$target/release/euston
fi
elf=$(LC_ALL=C readelf --file-header --dynamic --version-info "$binary")
[[ $elf == *"$machine"* ]] || fail "$binary is not a program for $target"

# The wheel's tag, the Debian package's dependencies and the image provide only glibc and libgcc_s.
if others=$(grep -F '(NEEDED)' <<<"$elf" | grep -Ev '\[(ld-linux[^.]*|lib(c|dl|gcc_s|m|pthread|rt|util))\.so'); then
    fail "$binary needs libraries that the packages do not provide: $others"
fi
# Rust's standard library needs glibc 2.17, and packed relocations need 2.36.
glibc=$(grep -o 'GLIBC_[0-9]\+\.[0-9]\+' <<<"GLIBC_2.17 ${elf/(RELR)/GLIBC_2.36}" | sort -V | tail -n 1)
glibc=${glibc#GLIBC_}
[[ -z $max_glibc ]] || ((${glibc#2.} <= ${max_glibc#2.})) || fail "$binary needs glibc $glibc, and --max-glibc is $max_glibc"

shop=(backend frontend packer)
if [[ -z $guests ]]; then
    "$root/wasm-examples/build.sh" "${shop[@]}" >&2
    guests=$root/wasm-examples/dist
fi

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
# The files of an installation, relative to its prefix.
tree=$stage/tree
share=$tree/share
install -D "$binary" "$tree/bin/euston"
euston() {
    "${runner[@]}" "$tree/bin/euston" "$@"
}
version=$(euston --version)
version=${version#euston }
# File times in all archives, so that the same inputs give the same bytes.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

mkdir -p "$share"/{bash-completion/completions,fish/vendor_completions.d,zsh/site-functions}
euston completion bash >"$share/bash-completion/completions/euston"
euston completion fish >"$share/fish/vendor_completions.d/euston.fish"
euston completion zsh >"$share/zsh/site-functions/_euston"
euston manual --man "$share/man/man1"
install -Dm644 -t "$share/doc/euston" "$root"/{LICENSE,NOTICE}
install -Dm644 -t "$share/doc/euston/prometheus" "$files"/prometheus/*
install -Dm644 -t "$share/euston" "$files"/{server,agent}.yaml
install -Dm755 "$root/control/cloud/aws/euston_cloud_aws.py" "$share/euston/euston-cloud-aws"
install -Dm644 -t "$tree/lib/systemd/system" "$files"/euston-{server,agent}.service
# `euston dev --example shop` reads this directory.
install -Dm644 -t "$share/euston/examples/shop" "$root/wasm-examples/shop.yaml"
for guest in "${shop[@]}"; do
    install -m644 -t "$share/euston/examples/shop" "$guests/$guest.wasm"
done
{
    echo "Crates in the euston binary"
    "$files/licenses.sh" "${cargo[@]}" --target "$target"
    printf '\n\nCrates in the Python adapter\n'
    "$files/licenses.sh" --manifest-path "$root/cli/builder/src/python/extension/Cargo.toml" --target wasm32-wasip2
    printf '\n\nCrates in the components of the TypeScript adapter\n'
    "$files/licenses.sh" --manifest-path "$root/cli/builder/src/typescript/components/Cargo.toml" --target wasm32-wasip2
    printf '\n\nCrates in the guests of the example shop\n'
    "$files/licenses.sh" --manifest-path "$root/wasm-examples/Cargo.toml" "${shop[@]/#/--package=}" --target wasm32-wasip2
} >"$share/doc/euston/THIRD-PARTY-LICENSES"
gzip -9n "$share"/man/man1/* "$share/doc/euston/THIRD-PARTY-LICENSES"

# Nothing reaches the output directory until all packages are complete.
packages=$stage/packages
mkdir "$packages"
name=euston-$version-$target
archive --directory "$stage" --transform "s/^tree/$name/" tree | compress >"$packages/$name.tar.gz"
sed -e "s|^version=''|version='$version'|" -e "s|^release_url=''|release_url='$release_url'|" "$files/install.sh" >"$packages/install.sh"
chmod +x "$packages/install.sh"
python3 "$files/build_wheel.py" "$tree" "$version" "manylinux_${glibc/./_}_${target%%-*}" "$packages"
"$files/build-deb.sh" "$tree" "$version" "$architecture" "$glibc" "$packages/euston_${version}_$architecture.deb"
if $image; then
    "$files/build-image.sh" "$tree" "$version" "$architecture" "$packages/euston-$version-$architecture.oci.tar"
fi

mkdir -p "$out"
for path in "$packages"/*; do
    file=${path##*/}
    checksum=$(digest <"$path")
    echo "$checksum  $file" >"$path.sha256"
    mv "$path" "$path.sha256" "$out"
    echo "$out/$file"
done
