//! What the folder of a language provides.

use futures::future::BoxFuture;

use crate::handler::Handler;
use crate::toolchain::Missing;
use crate::tree::Tree;

/// How projects in one language are recognised, created and built.
#[derive(Debug)]
pub struct Language {
    /// The value of `--template`, and of `adapter` in `euston.toml`.
    pub name: &'static str,
    /// What its template uses.
    pub summary: &'static str,
    /// Finds the tools that a build lacks.
    pub missing_tools: fn() -> BoxFuture<'static, Vec<Missing>>,
    pub(crate) detect: fn(&Tree) -> Option<Handler>,
    /// Relative paths and contents. Empty if it has no template.
    pub(crate) template: &'static [(&'static str, &'static str)],
    pub(crate) adapter: Option<EmbeddedAdapter>,
}

impl Language {
    /// Whether `euston new` offers it.
    pub fn has_template(&self) -> bool {
        !self.template.is_empty()
    }
}

#[derive(Debug)]
pub(crate) struct EmbeddedAdapter {
    /// Programs with their arguments, which run in the project's directory. The last one also gets the entry.
    pub(crate) commands: &'static [&'static [&'static str]],
    /// Relative paths and contents. build.rs lists them.
    pub(crate) files: &'static [(&'static str, &'static [u8])],
}

/// Embeds files of the caller's `template` directory, and the migration that all templates share.
macro_rules! template {
    ($($path:literal),+) => {
        &[
            $(($path, include_str!(concat!("template/", $path))),)+
            ("migrations/0001_counters.sql", include_str!("../migrations/0001_counters.sql")),
        ]
    };
}
pub(crate) use template;
