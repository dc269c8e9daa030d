//! Finds out which tools a template's build lacks, and how to install them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde::Serialize;

use super::template::Template;

/// A tool that does not respond in this time counts as present, and the build reports its errors.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

const RUSTUP: &str =
    "curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- --target wasm32-wasip2";
/// Distributions' packages are often too old for jco.
const NODE: &str = "curl -fsSL https://raw.githubusercontent.com/nvm-sh/nvm/v0.40.3/install.sh | bash && . ~/.nvm/nvm.sh && nvm install --lts";

#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Missing {
    pub(super) tool: &'static str,
    /// A shell command.
    pub(super) install: &'static str,
}

/// The result of running a tool.
enum Probe {
    Printed(String),
    Failed,
    TimedOut,
}

impl Probe {
    async fn run(program: &str, args: &[&str]) -> Self {
        let mut command = tokio::process::Command::new(program);
        command.args(args).stdin(Stdio::null()).kill_on_drop(true);
        match tokio::time::timeout(PROBE_TIMEOUT, command.output()).await {
            Ok(Ok(output)) if output.status.success() => {
                Self::Printed(String::from_utf8_lossy(&output.stdout).trim().to_owned())
            }
            Ok(_) => Self::Failed,
            Err(_) => Self::TimedOut,
        }
    }

    fn failed(&self) -> bool {
        matches!(self, Self::Failed)
    }

    /// Whether the tool printed something that `is_usable` rejects.
    fn is_unusable(&self, is_usable: impl Fn(&str) -> bool) -> bool {
        matches!(self, Self::Printed(text) if !is_usable(text))
    }
}

pub(super) async fn missing(template: Template) -> Vec<Missing> {
    let mut missing = Vec::new();
    let mut add = |tool, install| missing.push(Missing { tool, install });
    match template {
        Template::Rust => {
            let cargo = Probe::run("cargo", &["--version"]).await;
            if cargo.failed() {
                add("Rust", RUSTUP);
            } else if cargo.is_unusable(is_supported_rust) {
                add("Rust 1.94 or later", "rustup update");
            }
            let args = ["--print", "target-libdir", "--target", "wasm32-wasip2"];
            let target = Probe::run("rustc", &args).await;
            if target.is_unusable(|dir| Path::new(dir).is_dir()) {
                let install = "rustup target add wasm32-wasip2";
                add("Rust's target wasm32-wasip2", install);
            }
            // Procedural macros are linked for the host.
            if Probe::run("cc", &["--version"]).await.failed() {
                let debian = "sudo apt-get install build-essential";
                let install = for_system(debian, "sudo dnf install gcc", "xcode-select --install");
                add("a C compiler", install);
            }
        }
        Template::Typescript => {
            let node = Probe::run("node", &["--version"]).await;
            if node.failed()
                || node.is_unusable(is_supported_node)
                || Probe::run("npm", &["--version"]).await.failed()
            {
                add("Node.js 20.19 or 22.12 or later, with npm", NODE);
            }
        }
        Template::Python => {
            // Isolated, so that it imports no file of the current directory.
            let args = ["-I", "-c", "import ensurepip, venv"];
            if Probe::run("python3", &args).await.failed() {
                let debian = "sudo apt-get install python3-venv";
                let install = for_system(debian, "sudo dnf install python3", "brew install python");
                add("Python 3 with venv", install);
            }
        }
    }
    missing
}

fn for_system(debian: &'static str, fedora: &'static str, macos: &'static str) -> &'static str {
    if cfg!(target_os = "macos") {
        macos
    } else if Path::new("/usr/bin/dnf").exists() {
        fedora
    } else {
        debian
    }
}

/// The major and minor version in text such as `v20.19.1` or `cargo 1.95.0 (...)`.
fn version(text: &str) -> Option<(u32, u32)> {
    let text = text.trim_start_matches(|c: char| !c.is_ascii_digit());
    let mut numbers = text.split('.').map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// The `rust-version` of spin-sdk.
fn is_supported_rust(text: &str) -> bool {
    version(text).is_none_or(|version| version >= (1, 94))
}

/// The `engines` of jco's bundler.
fn is_supported_node(text: &str) -> bool {
    version(text).is_none_or(|version| matches!(version, (20, 19..) | (22, 12..) | (23.., _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_that_are_known_to_be_too_old_are_rejected() {
        for (text, expected) in [
            ("v18.20.4", false),
            ("v20.18.0", false),
            ("v20.20.2", true),
            ("v21.7.3", false),
            ("v22.12.0", true),
            ("v24.0.0", true),
            ("", true),
        ] {
            assert_eq!(is_supported_node(text), expected, "{text}");
        }
        assert!(is_supported_rust("cargo 1.100.0-nightly (0a1b 2027-01-01)"));
        assert!(!is_supported_rust("cargo 1.65.0"));
    }
}
