//! Regular expressions in Go's RE2 syntax (<https://pkg.go.dev/regexp/syntax>), as schemas and CEL use them.
//!
//! ```text
//! parse      reads Go's syntax, and writes that of the `regex` crate with explicit character sets
//! sets       named character sets and case folding
//! alphabet   merges the non-ASCII characters that a pattern does not distinguish
//! ```

mod alphabet;
mod parse;
mod sets;

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use regex::{Regex, RegexBuilder};

use alphabet::Alphabet;

/// The size of a compiled pattern, which bounds its memory and the time to compile it.
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// Steps that building a pattern's character sets may take. A Unicode category takes up to 4,000.
const SET_STEPS_MAX: usize = 1 << 20;

/// How many compiled patterns are kept for reuse, and the length of the longest one.
const RECENT_MAX: usize = 16;
const RECENT_SOURCE_BYTES_MAX: usize = 4096;

const TOO_LARGE: &str = "expression too large";

/// A compiled pattern.
#[derive(Debug)]
pub(crate) struct Pattern {
    regex: Regex,
    /// If present, `regex` matches text that was translated to it.
    alphabet: Option<Alphabet>,
}

impl Pattern {
    /// Compiles a pattern in Go's syntax. The error is worded as Go's.
    pub(crate) fn new(source: &str) -> Result<Self, String> {
        let compile = || {
            let parsed = parse::parse(source)?;
            let (alphabet, sets) = Alphabet::reduce(&parsed.sets).ok_or(TOO_LARGE)?;
            Ok(Pattern {
                regex: build(&parsed.write(&sets).ok_or(TOO_LARGE)?)?,
                alphabet: Some(alphabet),
            })
        };
        compile().map_err(|why: String| format!("error parsing regexp: {why}"))
    }

    /// Compiles a pattern of a stored object. It may be in the syntax of the `regex` crate, which earlier releases
    /// accepted.
    pub(crate) fn stored(source: &str) -> Result<Self, String> {
        Self::new(source).or_else(|why| {
            Ok(Pattern {
                regex: build(source).map_err(|_| why)?,
                alphabet: None,
            })
        })
    }

    pub(crate) fn is_match(&self, text: &str) -> bool {
        let translated = self.translate(text);
        self.regex.is_match(translated.as_deref().unwrap_or(text))
    }

    /// The first `limit` matches that do not overlap.
    pub(crate) fn find_all<'t>(&self, text: &'t str, limit: usize) -> Vec<&'t str> {
        let Some(translated) = self.translate(text) else {
            let found = self.regex.find_iter(text).take(limit);
            return found.map(|found| found.as_str()).collect();
        };
        // Both texts have the same number of characters, but not of bytes.
        let (mut rest, mut at) = (text, 0);
        let mut advance = |to: usize| {
            let count = translated[at..to].chars().count();
            let bytes = rest.chars().take(count).map(char::len_utf8).sum();
            let part;
            (part, rest) = rest.split_at(bytes);
            at = to;
            part
        };
        let found = self.regex.find_iter(&translated).take(limit);
        found
            .map(|found| {
                advance(found.start());
                advance(found.end())
            })
            .collect()
    }

    /// `None` if the text can be matched as it is.
    fn translate(&self, text: &str) -> Option<String> {
        let alphabet = self.alphabet.as_ref().filter(|_| !text.is_ascii())?;
        Some(text.chars().map(|c| alphabet.symbol(c)).collect())
    }
}

/// Compiles a pattern in Go's syntax to a regular expression that matches untranslated text. It
/// exceeds the size limit if a Unicode category is repeated a few dozen times.
///
/// # Errors
/// Why the pattern is invalid or too large.
pub fn pattern(text: &str) -> Result<Regex, String> {
    let parsed = parse::parse(text)?;
    build(&parsed.write(&parsed.sets).ok_or(TOO_LARGE)?)
}

/// A schema repeats a few patterns many times, and is compiled both to validate and to serve it.
fn build(source: &str) -> Result<Regex, String> {
    static RECENT: Mutex<VecDeque<Regex>> = Mutex::new(VecDeque::new());
    let recent = || RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(regex) = recent().iter().find(|regex| regex.as_str() == source) {
        return Ok(regex.clone());
    }
    let regex = compile(source)?;
    if source.len() <= RECENT_SOURCE_BYTES_MAX {
        let mut recent = recent();
        recent.push_front(regex.clone());
        recent.truncate(RECENT_MAX);
    }
    Ok(regex)
}

fn compile(source: &str) -> Result<Regex, String> {
    let built = RegexBuilder::new(source)
        .size_limit(COMPILED_BYTES_MAX)
        .build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => TOO_LARGE.to_owned(),
        // The only syntax error that a translated pattern can have.
        _ => "expression nests too deeply".to_owned(),
    })
}

#[cfg(test)]
mod tests;
