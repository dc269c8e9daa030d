//! Changes to the text of a crate.

#[derive(Debug, Hash)]
pub enum Edit {
    /// Replaces each occurrence.
    Replace(&'static str, &'static str),
    /// The same for a text that must be unique.
    ReplaceOne(&'static str, &'static str),
    /// Inserts the second text after the first, which must be unique.
    Insert(&'static str, &'static str),
    /// Creates the file if needed.
    Append(&'static str),
}

impl Edit {
    /// `None` if the text is not as expected.
    pub fn apply(&self, text: &str) -> Option<String> {
        match *self {
            Self::Replace(old, new) => text.contains(old).then(|| text.replace(old, new)),
            Self::ReplaceOne(old, new) => replace_one(text, old, new),
            Self::Insert(anchor, new) => replace_one(text, anchor, &format!("{anchor} {new}")),
            Self::Append(new) => Some(format!("{text}\n{new}\n")),
        }
    }
}

fn replace_one(text: &str, old: &str, new: &str) -> Option<String> {
    (text.matches(old).count() == 1).then(|| text.replace(old, new))
}

/// Changes a crate's root. Cargo hides the lints of a registry's crates, but not those of a copy.
pub fn without_lints(root: &str) -> String {
    format!(
        "#![allow(warnings)] {}",
        root.replace("#![deny(", "#![allow(")
    )
}
