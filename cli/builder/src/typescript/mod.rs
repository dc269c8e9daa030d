//! TypeScript and JavaScript.

pub(crate) mod commands;
pub(crate) mod detect;
mod frameworks;
pub(crate) mod start;

use crate::language::{EmbeddedAdapter, Language, template};
use crate::toolchain::{Missing, Probe, version};

pub(crate) const LANGUAGE: Language = Language {
    name: "typescript",
    summary: "Hono, built with Node.js",
    missing_tools: || Box::pin(missing_tools()),
    detect: detect::find,
    template: template!(
        "src/index.ts",
        "src/index.test.ts",
        "package.json",
        "tsconfig.json",
        ".gitignore",
        "euston.toml"
    ),
    adapter: Some(EmbeddedAdapter {
        commands: &[&["node", ".euston/typescript/build.mjs"]],
        files: include!(concat!(env!("OUT_DIR"), "/typescript.rs")),
    }),
};

/// Distributions' packages are often too old for jco.
const NODE: &str = "curl -fsSL https://raw.githubusercontent.com/nvm-sh/nvm/v0.40.3/install.sh | bash && . ~/.nvm/nvm.sh && nvm install --lts";

async fn missing_tools() -> Vec<Missing> {
    let mut missing = Vec::new();
    let mut add = |tool, install| missing.push(Missing { tool, install });
    let node = Probe::run("node", &["--version"]).await;
    if node.failed()
        || node.is_unusable(is_supported_node)
        || Probe::run("npm", &["--version"]).await.failed()
    {
        add("Node.js 20.19 or 22.12 or later, with npm", NODE);
    }
    missing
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
    }
}
