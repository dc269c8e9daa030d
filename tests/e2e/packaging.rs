//! The packages, built from the test binary and used outside the checkout.

use std::path::Path;
use std::process::{Command, Output};

use crate::docs::Terminal;

/// Runs a shell script in `dir`, with `$REPO` and `$EUSTON` set.
fn sh(dir: &Path, script: &str) -> Output {
    Command::new("timeout")
        .args(["900", "sh", "-ec", script])
        .current_dir(dir)
        .env("REPO", Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .env("EUSTON", env!("CARGO_BIN_EXE_euston"))
        .output()
        .unwrap()
}

fn stdout(dir: &Path, script: &str) -> String {
    let output = sh(dir, script);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{script}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a script that must fail with `message`.
fn refused(dir: &Path, script: &str, message: &str) {
    let output = sh(dir, script);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{script}: {stderr}");
    assert!(stderr.contains(message), "{script}: {stderr}");
}

mod nightly {
    #[test]
    fn the_packages_are_complete_and_run_the_shop_and_the_tutorial() {
        super::check_packages();
    }
}

fn check_packages() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let tools = "command -v dpkg-deb; command -v readelf; command -v curl; python3 -m pip --version
        test -d /usr/share/ca-certificates/mozilla";
    if !sh(dir, tools).status.success() {
        return test_support::missing("dpkg-deb, binutils, curl, pip and ca-certificates");
    }
    stdout(
        dir,
        r#"strip -o euston "$EUSTON"
        "$REPO/cli/packaging/build.sh" --binary euston --guests "$REPO/wasm-examples/dist" --no-compression --out .
        for file in *.tar.gz *.deb *.whl *.oci.tar; do grep -Eqx "[0-9a-f]{64}  $file" "$file.sha256"; done
        sha256sum --check install.sh.sha256
        sh install.sh --prefix prefix"#,
    );
    check_tarball_and_debian_package(dir);
    check_wheel(dir);
    check_image(dir);
    for prefix in ["prefix", "deb/usr", "venv", "rootfs/usr"] {
        let script = format!(
            r#"cmp euston {prefix}/bin/euston
            cd {prefix}/share/euston/examples/shop
            cmp shop.yaml "$REPO/wasm-examples/shop.yaml"
            for guest in backend frontend packer; do cmp $guest.wasm "$REPO/wasm-examples/dist/$guest.wasm"; done"#
        );
        stdout(dir, &script);
    }
    stdout(
        dir,
        "rm -r euston deb venv rootfs image *.tar.gz *.deb *.whl *.oci.tar",
    );

    let smoke_test = r#"HOME=$PWD "$REPO/cli/packaging/smoke-test.sh" --shop prefix/bin/euston"#;
    let response = stdout(dir, smoke_test);
    assert!(response.contains("ginger snap"), "{response}");
    Terminal::unprivileged(&dir.join("prefix/bin")).follow("guides/tutorial");
}

fn check_tarball_and_debian_package(dir: &Path) {
    stdout(dir, "dpkg-deb -x *.deb deb");
    for (file, in_deb) in [
        ("lib/systemd/system/euston-agent.service", ""),
        ("lib/systemd/system/euston-server.service", ""),
        ("share/bash-completion/completions/euston", "usr/"),
        ("share/doc/euston/NOTICE", "usr/"),
        ("share/euston/euston-cloud-aws", "usr/"),
        ("share/fish/vendor_completions.d/euston.fish", "usr/"),
        ("share/man/man1/euston-image-push.1.gz", "usr/"),
        ("share/man/man1/euston.1.gz", "usr/"),
    ] {
        stdout(
            dir,
            &format!("test -s prefix/{file}; cmp prefix/{file} deb/{in_deb}{file}"),
        );
    }
    let released = stdout(dir, "readlink deb/etc/euston/euston-cloud-aws");
    assert_eq!(released.trim(), "/usr/share/euston/euston-cloud-aws");
    stdout(dir, "test -x deb/usr/share/euston/euston-cloud-aws");
    // Debian's policy requires a changelog, and that every file in /etc is a conffile.
    stdout(dir, "gzip -t deb/usr/share/doc/euston/changelog.gz");
    assert_eq!(
        stdout(dir, "cd deb; find etc -type f -printf '/%p\\n' | sort"),
        stdout(dir, "dpkg-deb --info *.deb conffiles")
    );
    let licenses = stdout(dir, "gzip -dc prefix/share/doc/euston/THIRD*.gz");
    assert!(licenses.contains("==== wasmtime v") && licenses.contains("Tokio Contributors"));
    assert!(licenses.contains("==== wasip2 v"));
    let version = stdout(dir, "dpkg-deb --field *.deb Version");
    assert_eq!(version.trim(), env!("CARGO_PKG_VERSION"));

    // With its examples enabled, each configuration file is accepted up to the token, which is not a real one.
    for role in ["server", "agent"] {
        let script = format!(
            "sed 's/^#\\([a-z]\\)/\\1/' deb/etc/euston/{role}.yaml >config.yaml
            deb/usr/bin/euston {role} --config config.yaml --data-dir {role} --name a --address 127.0.0.1 --token x"
        );
        let stderr = String::from_utf8(sh(dir, &script).stderr).unwrap();
        assert!(stderr.contains("not a join token"), "{role}: {stderr}");
    }
}

fn check_wheel(dir: &Path) {
    let version = stdout(
        dir,
        "python3 -m venv --without-pip venv
        python3 -m pip --python venv/bin/python --disable-pip-version-check install --quiet --no-index *.whl
        venv/bin/euston --version",
    );
    assert_eq!(
        version.trim(),
        concat!("euston ", env!("CARGO_PKG_VERSION"))
    );
    // pip does not verify RECORD, and the tag must allow every version of glibc that the binary names.
    stdout(
        dir,
        r#"python3 - *.whl "$(readelf --version-info euston)" <<'END'
import base64, csv, hashlib, re, sys, zipfile
wheel = zipfile.ZipFile(sys.argv[1])
*files, record = wheel.namelist()
rows = list(csv.reader(wheel.read(record).decode().splitlines()))
assert [row[0] for row in rows] == wheel.namelist()
for name, digest, size in rows[:-1]:
    content = wheel.read(name)
    expected = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
    assert (digest, int(size)) == ("sha256=" + expected, len(content)), name
assert record.replace("RECORD", "licenses/THIRD-PARTY-LICENSES") in files
needed = max(int(minor) for minor in re.findall(r"GLIBC_2\.(\d+)", sys.argv[2]))
assert int(re.search(r"-py3-none-manylinux_2_(\d+)_", sys.argv[1])[1]) >= needed
END"#,
    );
}

/// Follows the descriptors from the index to the layer, unpacks that into `rootfs`, and runs its binary with its libraries.
fn check_image(dir: &Path) {
    let version = stdout(
        dir,
        r#"mkdir image rootfs; tar -xf *.oci.tar -C image
        python3 - <<'END'
import gzip, hashlib, io, json, pathlib, subprocess, tarfile
def digest(content): return "sha256:" + hashlib.sha256(content).hexdigest()
def path(descriptor): return "blobs/" + descriptor["digest"].replace(":", "/")
def read(name): return pathlib.Path("image", name).read_bytes()
def blob(descriptor):
    content = read(path(descriptor))
    assert (digest(content), len(content)) == (descriptor["digest"], descriptor["size"]), descriptor
    return content
assert json.loads(read("oci-layout")) == {"imageLayoutVersion": "1.0.0"}
manifest = json.loads(blob(json.loads(read("index.json"))["manifests"][0]))
config = json.loads(blob(manifest["config"]))
layer = gzip.decompress(blob(manifest["layers"][0]))
assert config["rootfs"]["diff_ids"] == [digest(layer)]
[docker] = json.loads(read("manifest.json"))
assert (docker["Config"], docker["Layers"]) == (path(manifest["config"]), [path(manifest["layers"][0])])
data = tarfile.open(fileobj=io.BytesIO(layer)).getmember("." + config["config"]["WorkingDir"])
assert data.uid != 0 and config["config"]["User"] == f"{data.uid}:{data.gid}"
subprocess.run(["tar", "-x", "-C", "rootfs"], input=layer, check=True)
END
        grep -q 'BEGIN CERTIFICATE' rootfs/etc/ssl/certs/ca-certificates.crt
        for library in $(ldd euston | grep -o '/[^ ]*'); do test -x "rootfs$library"; done
        rootfs/lib*/ld-linux* --library-path rootfs/lib/*-linux-gnu rootfs/usr/bin/euston --version"#,
    );
    assert!(version.starts_with("euston "), "{version}");
}

/// Writes a release to `dir/VERSION`, with a shell script as its binary and one file that no other version has.
fn small_release(dir: &Path, version: &str, program: &str) {
    let script = format!(
        r#"mkdir {version}; cd {version}; mkdir -p tree/bin tree/lib tree/share/euston
        printf '#!/bin/sh\n%s\n' '{program}' >tree/bin/euston; chmod +x tree/bin/euston
        touch tree/share/euston/{version}
        tarball=euston-{version}-$(uname -m)-unknown-linux-gnu.tar.gz
        tar -czf $tarball tree; sha256sum $tarball >$tarball.sha256
        sed "s/^version=''/version={version}/" "$REPO/cli/packaging/install.sh" >install.sh"#
    );
    stdout(dir, &script);
}

#[test]
fn install_sh_upgrades_and_changes_nothing_on_failure() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    small_release(dir, "1.0.0", "echo euston 1.0.0");
    small_release(dir, "2.0.0", "echo euston 2.0.0");
    small_release(dir, "3.0.0", "echo version GLIBC_2.99 not found; exit 1");
    let install = |version: &str| format!("HOME=\"$PWD/a home\" sh {version}/install.sh");
    let listing = "cd 'a home/.local'; find . -type f | sort; bin/euston";

    assert!(stdout(dir, &install("1.0.0")).contains("is not on your PATH"));
    let first = stdout(dir, listing);
    let again = format!("PATH=\"$PWD/a home/.local/bin:$PATH\" {}", install("1.0.0"));
    assert!(!stdout(dir, &again).contains("PATH"));
    assert_eq!(stdout(dir, listing), first);

    // The link stands for a running process: its file must be replaced, not overwritten.
    stdout(dir, "ln 'a home/.local/bin/euston' running");
    stdout(dir, &install("2.0.0"));
    let upgraded = first.replace("1.0.0", "2.0.0");
    assert_eq!(stdout(dir, listing), upgraded);
    assert_eq!(stdout(dir, "./running"), "euston 1.0.0\n");

    refused(dir, &install("3.0.0"), "needs glibc 2.99");
    for (damage, message) in [
        ("echo >>$(echo 1.0.0/*.gz)", "but should be"),
        (": >$(echo 1.0.0/*.sha256)", "contains no SHA-256"),
        ("rm 1.0.0/*.sha256", "cannot get"),
        (
            "echo 'echo Plan9' >uname; chmod +x uname; PATH=$PWD:$PATH",
            "no package for Plan9",
        ),
    ] {
        refused(dir, &format!("{damage}; {}", install("1.0.0")), message);
    }
    assert_eq!(stdout(dir, listing), upgraded);
}

#[test]
fn the_shop_scripts_reject_a_missing_binary() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["shop", "rush-hour"] {
        let script = format!(r#"EUSTON=./none "$REPO/wasm-examples/{name}.sh""#);
        refused(dir.path(), &script, "EUSTON=./none is neither");
    }
}

#[test]
fn bad_arguments_are_rejected_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, message) in [
        ("--fast", "unknown argument --fast"),
        ("--target", "--target needs a value"),
        ("--target riscv64gc-unknown-linux-gnu", "no packages for"),
        ("--release-url ftp://host", "must be an HTTP or HTTPS URL"),
        (
            "--no-image --binary /bin/true --max-glibc 2.16",
            "and --max-glibc is 2.16",
        ),
    ] {
        let script = format!(r#""$REPO/cli/packaging/build.sh" --out out {arguments}"#);
        let output = sh(dir.path(), &script);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments}: {stderr}");
        assert!(stderr.contains(message), "{arguments}: {stderr}");
        assert!(!dir.path().join("out").exists());
    }
}

#[test]
fn only_a_binary_with_relocations_is_optimised() {
    let dir = tempfile::tempdir().unwrap();
    let unsuitable = if cfg!(target_arch = "x86_64") {
        "lacks symbols or relocations"
    } else {
        "not a program for x86-64"
    };
    for (binary, message) in [("none", "is not a file"), ("/bin/true", unsuitable)] {
        refused(
            dir.path(),
            &format!(r#""$REPO/cli/packaging/optimize.sh" {binary} out"#),
            message,
        );
        assert!(!dir.path().join("out").exists());
    }
}
