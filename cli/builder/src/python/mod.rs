//! Python.

pub(crate) mod commands;
pub(crate) mod detect;
pub(crate) mod extras;
mod own_server;
pub(crate) mod resolver;
pub(crate) mod start;
#[cfg(test)]
mod tests;

use crate::language::{EmbeddedAdapter, Language, template};
use crate::toolchain::{Missing, Probe, for_system};

const BUILD_SCRIPT: &str = ".euston/python/build.py";

pub(crate) const LANGUAGE: Language = Language {
    name: "python",
    summary: "Flask, built with componentize-py",
    missing_tools: || Box::pin(missing_tools()),
    detect: detect::find,
    template: template!(
        "src/app.py",
        "tests/test_app.py",
        "requirements.txt",
        "pytest.ini",
        ".gitignore",
        "euston.toml"
    ),
    adapter: Some(EmbeddedAdapter {
        commands: &[&["python3", BUILD_SCRIPT]],
        files: include!(concat!(env!("OUT_DIR"), "/python.rs")),
    }),
};

async fn missing_tools() -> Vec<Missing> {
    let mut missing = Vec::new();
    let mut add = |tool, install| missing.push(Missing { tool, install });
    // Isolated, so that it imports no file of the current directory.
    let args = ["-I", "-c", "import ensurepip, venv"];
    if Probe::run("python3", &args).await.failed() {
        let debian = "sudo apt-get install python3-venv";
        let install = for_system(debian, "sudo dnf install python3", "brew install python");
        add("Python 3 with venv", install);
    }
    missing
}
