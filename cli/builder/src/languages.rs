//! The supported languages.

use crate::language::Language;
use crate::{go, python, rust, tokio, typescript};

/// Of two handlers at the same depth in a project, `euston init` takes that of the earlier language.
pub const ALL: &[Language] = &[
    rust::LANGUAGE,
    tokio::LANGUAGE,
    go::LANGUAGE,
    python::LANGUAGE,
    typescript::LANGUAGE,
];

/// The language with this [`Language::name`].
pub fn named(name: &str) -> Option<&'static Language> {
    ALL.iter().find(|language| language.name == name)
}
