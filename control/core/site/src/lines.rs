//! The lines of both files, their limits, and what can be wrong with one.

use crate::pattern::Source;

/// Of each file.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
const RULES_MAX: usize = 10_000;
/// Each takes time in proportion to the length of a request's path.
const PATTERNS_MAX: usize = 1_000;

/// A line that does not have the effect that it asks for. It does not quote the line, which may have a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}, line {line}: {reason}")]
#[non_exhaustive]
pub struct Problem {
    /// The file's name.
    pub file: &'static str,
    /// Counted from 1.
    pub line: usize,
    /// What is wrong.
    pub reason: Reason,
}

/// What is wrong with a line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// Access control that is not enforced.
    #[error(
        "{0} is not supported, so the files would be open to everyone; remove it, and use `password-secret` or `auth-url` in [gateway]"
    )]
    Protection(&'static str),
    /// An unusable rule that would hide files.
    #[error("the rule denies access, but cannot be applied: {0}")]
    Denial(Box<Self>),
    /// The file exceeds a limit.
    #[error(
        "a file can have {RULES_MAX} rules, and {PATTERNS_MAX} with `*`, placeholders or query parameters"
    )]
    TooMany,
    /// A block of `_headers` that no response could have.
    #[error("a response can get 200 headers and 32 KiB")]
    TooLarge,
    /// A syntax error.
    #[error("expected {0}")]
    Expected(&'static str),
    /// A rewrite to another host.
    #[error("the proxy rule for {0:?} is not supported")]
    Proxy(String),
    /// `Country`, `Language`, `Cookie` or another condition.
    #[error("the condition {0:?} is not supported")]
    Condition(String),
    /// Only the destination has it.
    #[error("the source has no placeholder :{0}")]
    Placeholder(String),
    /// A header that describes the connection or the encoding.
    #[error("the header {0} cannot be changed")]
    Reserved(String),
    /// A rewrite to nothing.
    #[error("the site has no file {0:?}, and a rewrite serves only files")]
    NoFile(String),
    /// Cloudflare Pages would apply the rule, and Netlify would not.
    #[error("the file {0:?} is served instead; add `!` to the status to force the rule")]
    Shadowed(String),
}

/// Trimmed and numbered, without empty lines and comments.
pub(crate) fn of(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().flat_map(|line| line.split('\r'));
    let lines = lines.map(|line| line.trim_start_matches('\u{feff}').trim());
    (1..)
        .zip(lines)
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Counts the rules of a file.
#[derive(Default)]
pub(crate) struct Count {
    rules: usize,
    patterns: usize,
}

impl Count {
    pub(crate) fn add(&mut self, source: &Source) -> Result<(), Reason> {
        self.rules += 1;
        self.patterns += usize::from(!source.is_literal());
        match self.rules <= RULES_MAX && self.patterns <= PATTERNS_MAX {
            true => Ok(()),
            false => Err(Reason::TooMany),
        }
    }
}
