//! Go.

mod detect;
mod files;
mod listen;
mod programs;
mod source;
#[cfg(test)]
mod tests;

pub(crate) use self::files::read_at_run_time;
pub(crate) use self::programs::BuildSettings;
use crate::language::{EmbeddedAdapter, Language, template};
use crate::toolchain::{Missing, Probe, for_system, version};

pub(crate) const LANGUAGE: Language = Language {
    name: "go",
    summary: "net/http and database/sql, built with Go",
    missing_tools: || Box::pin(missing_tools()),
    detect: detect::find,
    template: template!(
        "main.go",
        "main_test.go",
        "go.mod",
        ".gitignore",
        "euston.toml"
    ),
    adapter: Some(EmbeddedAdapter {
        commands: &[&["sh", ".euston/go/build.sh", "--"]],
        files: include!(concat!(env!("OUT_DIR"), "/go.rs")),
    }),
};

async fn missing_tools() -> Vec<Missing> {
    let probe = Probe::run("go", &["env", "GOVERSION"]).await;
    // Since 1.21, the go command can download another release.
    let install = if probe.failed() || probe.is_unusable(|text| version(text) >= Some((1, 21))) {
        let debian = "mkdir -p ~/.local && curl -fsSL https://go.dev/dl/go1.27.3.linux-$(dpkg --print-architecture).tar.gz | tar -xzC ~/.local && export PATH=~/.local/go/bin:$PATH";
        for_system(debian, "sudo dnf install golang", "brew install go")
    } else if probe.is_unusable(|text| matches!(version(text), Some((1, 26 | 27)))) {
        "export GOTOOLCHAIN=go1.27.3"
    } else {
        return Vec::new();
    };
    let tool = "Go 1.26 or 1.27";
    vec![Missing { tool, install }]
}
