//! Regular expressions from routes. Matching takes linear time, and the size of each is bounded.

use regex::bytes::{Captures, Regex, RegexBuilder};

/// Regular expressions in one object. Each takes up to [`MEMORY_BYTES_MAX`] on every node.
pub(crate) const PATTERNS_MAX: usize = 256;
/// Those in all objects of a namespace, if teams are isolated.
pub const PATTERNS_PER_NAMESPACE: usize = 1024;
const TEXT_BYTES_MAX: usize = 1024;
/// The limit on the compiled expression, and on its cache for each thread.
const MEMORY_BYTES_MAX: usize = 64 << 10;

/// Why a regular expression cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadPattern {
    /// Its text or its compiled form exceeds the limit.
    #[error("the regular expression is too large")]
    TooLarge,
    /// Its object has too many.
    #[error("an object may have at most {PATTERNS_MAX} regular expressions")]
    TooMany,
    /// It does not parse.
    #[error("the regular expression is invalid, or uses look-around or backreferences")]
    Syntax,
}

/// A compiled regular expression over bytes.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Regex,
    /// Every match starts with this text, in some case.
    start: Box<str>,
    text: Box<str>,
    rank: usize,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.regex.as_str() == other.regex.as_str()
    }
}

impl Eq for Pattern {}

impl Pattern {
    /// Matches a whole text.
    ///
    /// # Errors
    /// See [`BadPattern`].
    pub fn whole(text: &str) -> Result<Self, BadPattern> {
        Self::new(text, "^(?:", ")$")
    }

    /// Matches the start of a text in any case, like a location of ingress-nginx.
    ///
    /// # Errors
    /// See [`BadPattern`].
    pub fn location(text: &str) -> Result<Self, BadPattern> {
        Self::new(text, "(?i)^(?:", ")")
    }

    /// Matches any part of a text.
    ///
    /// # Errors
    /// See [`BadPattern`].
    pub fn anywhere(text: &str) -> Result<Self, BadPattern> {
        let start = Box::default();
        Self::new(text, "", "").map(|pattern| Self { start, ..pattern })
    }

    fn new(text: &str, before: &str, after: &str) -> Result<Self, BadPattern> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(BadPattern::TooLarge);
        }
        let regex = RegexBuilder::new(&format!("{before}{text}{after}"))
            .unicode(false)
            .dot_matches_new_line(true)
            .size_limit(MEMORY_BYTES_MAX)
            .dfa_size_limit(MEMORY_BYTES_MAX)
            .build()
            .map_err(|error| match error {
                regex::Error::CompiledTooBig(_) => BadPattern::TooLarge,
                _ => BadPattern::Syntax,
            })?;
        Ok(Self {
            regex,
            start: literal_start(text).into(),
            text: text.into(),
            rank: text.len(),
        })
    }

    /// Replaces [`Self::rank`].
    pub(crate) fn ranked_as(self, rank: usize) -> Self {
        Self { rank, ..self }
    }

    /// It takes precedence over prefixes that are shorter than this, which is the length of its text.
    pub fn rank(&self) -> usize {
        self.rank
    }

    /// The expression as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The text that every match starts with.
    pub fn start(&self) -> &str {
        &self.start
    }

    /// A cheap test that is true for every text that matches.
    pub fn may_match(&self, text: &[u8]) -> bool {
        text.get(..self.start.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(self.start.as_bytes()))
    }

    /// Whether the text matches.
    pub fn is_match(&self, text: &[u8]) -> bool {
        self.regex.is_match(text)
    }

    /// The groups of a match.
    pub fn captures<'a>(&self, text: &'a [u8]) -> Option<Captures<'a>> {
        self.regex.captures(text)
    }
}

pub(crate) fn literal_start(text: &str) -> &str {
    let mut depth = 0;
    // Escapes and classes can hide parentheses.
    let is_uncertain = text.contains(['\\', '[']);
    let has_outer_alternative = text.chars().any(|character| {
        depth += i32::from(character == '(') - i32::from(character == ')');
        depth < 0 || (character == '|' && (depth == 0 || is_uncertain))
    });
    if has_outer_alternative {
        return "";
    }
    let is_literal = |c: char| c.is_ascii_alphanumeric() || "/-_".contains(c);
    let end = text.find(|c| !is_literal(c)).unwrap_or(text.len());
    // A quantifier applies to the last character.
    match text[end..].starts_with(['?', '*', '+', '{']) {
        true => &text[..end.saturating_sub(1)],
        false => &text[..end],
    }
}
