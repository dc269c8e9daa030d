//! Finds out which tools a template's build lacks, and how to install them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde::Serialize;

/// A tool that does not respond in this time counts as present, and the build reports its errors.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// A tool that is not installed, or is too old.
#[derive(Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Missing {
    /// Its name, and the version that is needed.
    pub tool: &'static str,
    /// A shell command.
    pub install: &'static str,
}

/// The result of running a tool.
pub(crate) enum Probe {
    Printed(String),
    Failed,
    TimedOut,
}

impl Probe {
    pub(crate) async fn run(program: &str, args: &[&str]) -> Self {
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

    pub(crate) fn failed(&self) -> bool {
        matches!(self, Self::Failed)
    }

    /// Whether the tool printed something that `is_usable` rejects.
    pub(crate) fn is_unusable(&self, is_usable: impl Fn(&str) -> bool) -> bool {
        matches!(self, Self::Printed(text) if !is_usable(text))
    }
}

pub(crate) fn for_system(
    debian: &'static str,
    fedora: &'static str,
    macos: &'static str,
) -> &'static str {
    if cfg!(target_os = "macos") {
        macos
    } else if Path::new("/usr/bin/dnf").exists() {
        fedora
    } else {
        debian
    }
}

/// The major and minor version in text such as `v20.19.1` or `cargo 1.95.0 (...)`.
pub(crate) fn version(text: &str) -> Option<(u32, u32)> {
    let text = text.trim_start_matches(|c: char| !c.is_ascii_digit());
    let mut numbers = text.split('.').map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}
