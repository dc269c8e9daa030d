//! `euston new`. The quick start's test builds and deploys the Rust template, and `frameworks` the others.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::binary;

pub fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Environment variables that keep the package managers off the network, also with another `HOME`.
pub fn offline() -> Vec<(&'static str, OsString)> {
    let home = |variable, default| {
        let default = || std::env::home_dir().unwrap().join(default).into_os_string();
        (variable, std::env::var_os(variable).unwrap_or_else(default))
    };
    let mut variables = vec![
        home("CARGO_HOME", ".cargo"),
        home("RUSTUP_HOME", ".rustup"),
        ("CARGO_NET_OFFLINE", "true".into()),
        ("npm_config_offline", "true".into()),
        ("npm_config_update_notifier", "false".into()),
        ("PIP_NO_INDEX", "1".into()),
    ];
    let toolchain = std::env::var_os("RUSTUP_TOOLCHAIN");
    variables.extend(toolchain.map(|name| ("RUSTUP_TOOLCHAIN", name)));
    variables
}

/// Gives a Rust project the versions that `wasm-examples/build.sh` has fetched, and the crates that it has compiled.
pub fn share_rust_cache(project: &Path) {
    let lock = in_repository("wasm-examples/Cargo.lock");
    fs::copy(lock, project.join("Cargo.lock")).unwrap();
    let target = in_repository("wasm-examples/target");
    symlink(target, project.join("target")).unwrap();
}

#[test]
fn a_missing_toolchain_gets_the_command_that_installs_it() {
    let dir = tempfile::tempdir().unwrap();
    for (template, expected) in [
        ("rust", "sh.rustup.rs"),
        ("go", "Go 1.26 or 1.27"),
        ("typescript", "nvm install"),
        ("python", " install python"),
    ] {
        let output = Command::new(binary())
            .args(["new", template, "--template", template])
            .env("PATH", dir.path().join("empty"))
            .current_dir(&dir)
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        let is_helpful = output.status.success() && stderr.contains(expected);
        assert!(is_helpful, "{template}: {stderr}");
        assert!(dir.path().join(template).join("euston.toml").exists());
    }
}
