//! Rust programs on tokio, which have their own `main` and sockets.

mod detect;
mod listener;
#[cfg(test)]
mod tests;

use crate::language::{EmbeddedAdapter, Language};
use crate::rust;

const PROGRAM: &str = ".euston/tokio/euston-build";
const SOURCE: &str = ".euston/tokio/build/main.rs";

pub(crate) const LANGUAGE: Language = Language {
    name: "tokio",
    summary: "a Rust service on tokio",
    missing_tools: || Box::pin(rust::missing_tools((1, 95), "Rust 1.95 or later")),
    detect: detect::find,
    template: &[],
    adapter: Some(EmbeddedAdapter {
        // With this edition, an older Rust gets as far as the check of its version.
        commands: &[
            &[
                "rustc",
                "--edition=2021",
                "--cap-lints=allow",
                "-o",
                PROGRAM,
                SOURCE,
            ],
            &[PROGRAM],
        ],
        files: include!(concat!(env!("OUT_DIR"), "/tokio.rs")),
    }),
};
