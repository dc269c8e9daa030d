//! Rust. Spin's SDK takes the place of an adapter.

mod detect;
pub(crate) mod package;

use std::path::Path;

use crate::language::{Language, template};
use crate::toolchain::{Missing, Probe, for_system, version};

pub(crate) const LANGUAGE: Language = Language {
    name: "rust",
    summary: "axum, built with Cargo",
    // The `rust-version` of spin-sdk.
    missing_tools: || Box::pin(missing_tools((1, 94), "Rust 1.94 or later")),
    detect: detect::find,
    template: template!("src/lib.rs", "Cargo.toml", ".gitignore", "euston.toml"),
    adapter: None,
};

const RUSTUP: &str =
    "curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- --target wasm32-wasip2";

/// `requirement` describes the `oldest` version of Rust.
pub(crate) async fn missing_tools(oldest: (u32, u32), requirement: &'static str) -> Vec<Missing> {
    let mut missing = Vec::new();
    let mut add = |tool, install| missing.push(Missing { tool, install });
    let cargo = Probe::run("cargo", &["--version"]).await;
    if cargo.failed() {
        add("Rust", RUSTUP);
    } else if cargo.is_unusable(|text| is_supported_rust(text, oldest)) {
        add(requirement, "rustup update");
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
    missing
}

fn is_supported_rust(text: &str, oldest: (u32, u32)) -> bool {
    version(text).is_none_or(|version| version >= oldest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_that_are_known_to_be_too_old_are_rejected() {
        assert!(is_supported_rust(
            "cargo 1.100.0-nightly (0a1b 2027-01-01)",
            (1, 94)
        ));
        assert!(!is_supported_rust("cargo 1.65.0", (1, 94)));
    }
}
