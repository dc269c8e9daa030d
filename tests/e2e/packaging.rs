//! The tarball and the Debian package, built from the test binary and used outside the checkout.

use std::path::Path;
use std::process::{Command, Output};

/// Runs a shell script in `dir`, with `$REPO` and `$EUSTON` set.
fn sh(dir: &Path, script: &str) -> Output {
    Command::new("timeout")
        .args(["900", "sh", "-ec", script])
        .current_dir(dir)
        .env("REPO", Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .env("EUSTON", env!("CARGO_BIN_EXE_euston"))
        // Compressing an unoptimised binary would take minutes.
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none")
        .env("GZIP", "-1")
        .output()
        .unwrap()
}

fn stdout(dir: &Path, script: &str) -> String {
    let output = sh(dir, script);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{script}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn both_packages_are_complete_and_deploy_an_application() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    if !sh(
        dir,
        "command -v dpkg-deb && command -v readelf && command -v curl",
    )
    .status
    .success()
    {
        return test_support::missing("dpkg-deb, readelf and curl");
    }
    stdout(
        dir,
        r#""$REPO/cli/packaging/build.sh" --binary "$EUSTON" --out ."#,
    );
    let verified = stdout(dir, "LC_ALL=C sha256sum --check *.sha256");
    assert_eq!(verified.matches(": OK").count(), 2, "{verified}");

    stdout(
        dir,
        "mkdir tar; tar -xzf *.tar.gz --strip-components=1 -C tar; dpkg-deb -x *.deb deb",
    );
    for (file, in_deb) in [
        ("bin/euston", "usr/"),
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
            &format!("test -s tar/{file}; cmp tar/{file} deb/{in_deb}{file}"),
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
    let licenses = stdout(dir, "gzip -dc tar/share/doc/euston/THIRD-PARTY-LICENSES.gz");
    assert!(licenses.contains("==== wasmtime v") && licenses.contains("Tokio Contributors"));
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

    let response = stdout(
        dir,
        r#"API_PORT=19900 AGENT_PORT=19901 HOME=$PWD \
            "$REPO/cli/packaging/smoke-test.sh" "$REPO/wasm-examples/dist/hello.wasm" tar/bin/euston"#,
    );
    assert!(response.to_lowercase().starts_with("hello"), "{response}");
}

#[test]
fn bad_arguments_are_rejected_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, message) in [
        ("--fast", "unknown argument --fast"),
        ("--target", "--target needs a value"),
        ("--target riscv64gc-unknown-linux-gnu", "no packages for"),
    ] {
        let script = format!(r#""$REPO/cli/packaging/build.sh" --out out {arguments}"#);
        let output = sh(dir.path(), &script);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments}: {stderr}");
        assert!(stderr.contains(message), "{arguments}: {stderr}");
        assert!(!dir.path().join("out").exists());
    }
}
