//! Quotes, escapes and variables in the arguments of an instruction.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

/// Bounds values that are built from each other.
pub(crate) const VALUE_BYTES_MAX: usize = 4096;

/// Stands for a value that depends on the build. No argument of a process can contain it.
pub(super) const UNKNOWN: char = '\0';

/// `None` is a value that could not be determined.
pub(super) type Variables = BTreeMap<String, Option<String>>;

/// Splits at spaces outside quotes. The words keep their quotes and escapes.
pub(super) fn split(text: &str, escape: char) -> Vec<&str> {
    let (mut quote, mut is_escaped) = (None, false);
    let words = text.split(|c: char| {
        match quote {
            _ if is_escaped => is_escaped = false,
            Some(open) if c == open => quote = None,
            Some('\'') => {}
            _ if c == escape => is_escaped = true,
            None if c == '"' || c == '\'' => quote = Some(c),
            _ => return quote.is_none() && c.is_whitespace(),
        }
        false
    });
    words.filter(|word| !word.is_empty()).collect()
}

/// Removes quotes and replaces variables. `None` if it is malformed, or depends on the base image or a build argument.
pub(super) fn expand(text: &str, escape: char, variables: &Variables) -> Option<String> {
    expand_with(text, escape, &['$'], |_, chars| variable(chars, variables))
}

/// The same for a word of a shell command, with [`UNKNOWN`] in place of each value that cannot be determined.
pub(super) fn expand_known(text: &str, variables: &Variables) -> String {
    let expanded = expand_with(text, '\\', &['$', '`'], |sign, chars| {
        let end = match sign {
            '`' => Some(sign),
            _ => chars.next_if_eq(&'(').map(|_| ')'),
        };
        let value = match end {
            Some(end) => chars.find(|c| *c == end).and(None),
            None => variable(chars, variables),
        };
        Some(value.unwrap_or(UNKNOWN.into()))
    });
    expanded.unwrap_or(UNKNOWN.into())
}

/// `substitute` reads what follows one of the `signs`, and returns its value.
fn expand_with(
    text: &str,
    escape: char,
    signs: &[char],
    substitute: impl Fn(char, &mut Peekable<Chars>) -> Option<String>,
) -> Option<String> {
    let (mut chars, mut quote, mut value) = (text.chars().peekable(), None, String::new());
    while let Some(c) = chars.next() {
        match quote {
            Some(open) if c == open => quote = None,
            Some('\'') => value.push(c),
            None if c == '"' || c == '\'' => quote = Some(c),
            None if c == escape => value.extend(chars.next()),
            Some(_) if c == escape => {
                let escaped = chars.next_if(|next| ['"', '$', escape].contains(next));
                value.push(escaped.unwrap_or(c));
            }
            _ if signs.contains(&c) => value += &substitute(c, &mut chars)?,
            _ => value.push(c),
        }
        if value.len() > VALUE_BYTES_MAX {
            return None;
        }
    }
    quote.is_none().then_some(value)
}

/// `NAME`, `{NAME}` or `{NAME:-TEXT}`, after a dollar sign.
fn variable(chars: &mut Peekable<Chars>, variables: &Variables) -> Option<String> {
    let has_braces = chars.next_if_eq(&'{').is_some();
    let mut take = |is_part: fn(&char) -> bool| {
        String::from_iter(std::iter::from_fn(|| chars.next_if(is_part)))
    };
    let value = variables.get(&take(|c| c.is_alphanumeric() || *c == '_'));
    if !has_braces {
        return value?.clone();
    }
    let modifier = take(|c| !"}$\"'\\`".contains(*c));
    chars.next_if_eq(&'}')?;
    match (modifier.strip_prefix(":-"), value) {
        (Some(default), None) => Some(default.to_owned()),
        (Some(default), Some(Some(value))) if value.is_empty() => Some(default.to_owned()),
        (None, _) if !modifier.is_empty() => None,
        _ => value?.clone(),
    }
}
