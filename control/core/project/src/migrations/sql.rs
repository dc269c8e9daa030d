//! Recognizes statements by their keywords.

use std::ops::Range;

use euston_sql::{is_comment, tokens_and_comments};

/// Drizzle ends a statement here, also without a semicolon.
const BREAKPOINT: &str = "--> statement-breakpoint";

pub(super) struct Statement<'a> {
    /// Without its semicolon.
    pub(super) range: Range<usize>,
    /// Not empty.
    pub(super) tokens: Vec<&'a str>,
}

fn matches(tokens: &[&str], phrase: &str) -> bool {
    let mut tokens = tokens.iter();
    phrase.split(' ').all(|word| {
        tokens
            .next()
            .is_some_and(|token| token.eq_ignore_ascii_case(word))
    })
}

impl Statement<'_> {
    /// Whether it starts with one of the phrases, whose tokens are separated by spaces.
    pub(super) fn starts_with(&self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| matches(&self.tokens, phrase))
    }

    pub(super) fn contains(&self, phrases: &[&str]) -> bool {
        (0..self.tokens.len()).any(|at| {
            phrases
                .iter()
                .any(|phrase| matches(&self.tokens[at..], phrase))
        })
    }
}

pub(super) fn statements(text: &str) -> impl Iterator<Item = Statement<'_>> {
    euston_sql::statements(text).filter_map(|euston_sql::Statement { offset, text }| {
        let mut tokens =
            Vec::from_iter(tokens_and_comments(text).filter(|(_, token)| !is_comment(token)));
        tokens.pop_if(|(_, last)| *last == ";");
        let (at, last) = *tokens.last()?;
        Some(Statement {
            range: offset..offset + at + last.len(),
            tokens: tokens.into_iter().map(|(_, token)| token).collect(),
        })
    })
}

/// Replaces each of Drizzle's breakpoints with the semicolon that it implies.
pub(super) fn without_breakpoints(text: &str) -> String {
    let (mut result, mut copied, mut previous) = (String::new(), 0, ";");
    for (offset, token) in tokens_and_comments(text) {
        if token.starts_with(BREAKPOINT) {
            result.extend([
                &text[copied..offset],
                if previous == ";" { " " } else { ";" },
            ]);
            (copied, previous) = (offset + BREAKPOINT.len(), ";");
        } else if !is_comment(token) {
            previous = token;
        }
    }
    result + &text[copied..]
}
