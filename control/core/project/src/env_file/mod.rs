//! Environment files, by the rules that Docker Compose documents.
//!
//! Unlike in Compose, a file's own variable takes precedence over the shell's, and an undefined name is an error. A line
//! that other tools read differently gets a warning. No message quotes a value, which may be a credential.
//!
//! The libraries for this format cannot report these cases, or a line number.

mod expand;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use expand::Expander;

/// The limit of a file's names and values after expansion, which is also that of a Secret.
pub const BYTES_MAX: usize = 1 << 20;

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct Problem {
    /// The first line of the entry, from 1.
    pub line: usize,
    pub reason: Reason,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("expected NAME=VALUE; put a value of several lines in quotes")]
    NotAnEntry,
    #[error("the name is invalid; use letters, digits, `_`, `-` and `.`")]
    InvalidName,
    #[error("the value has no closing quote")]
    Unclosed,
    #[error(
        "text follows the closing quote; put the whole value in one pair of quotes, and `\\` before such a quote inside it"
    )]
    AfterQuote,
    /// Without braces, the name may be the end of a password.
    #[error(
        "the name after a `$` is not defined above; for a literal `$`, put the value in single quotes"
    )]
    UndefinedWord,
    #[error("${{{0}}} is not defined above; define it, or put the value in single quotes")]
    Undefined(String),
    #[error("{0} is required, and has no value")]
    Required(String),
    #[error(
        "`${{` must begin ${{NAME}}, or ${{NAME:-TEXT}} with one of :- - :+ + :? ?; for a literal `$`, put the value in single quotes"
    )]
    UnsupportedForm,
    #[error(
        "double quotes support the escapes \\n \\r \\t \\\\ \\\" and \\$; for a literal `\\`, put the value in single quotes"
    )]
    UnsupportedEscape,
    #[error("`${{` is nested too deeply")]
    TooDeep,
    #[error("the variables are larger than 1 MiB after expansion")]
    TooLarge,

    #[error("${0} is not defined above, so it has the value from this shell")]
    FromShell(String),
    #[error("this replaces the value of line {0}")]
    Repeated(usize),
    #[error(
        "`$$` becomes one `$`, as in Docker Compose, but other tools keep both; put the value in single quotes"
    )]
    DoubleDollar,
    #[error("`$(` is part of the value, and runs no command; put the value in single quotes")]
    Command,
    #[error(
        "`#` is part of the value, but some tools begin a comment there; put the value in quotes"
    )]
    HashKept,
    #[error(
        "`#` begins a comment, but Docker Compose keeps it in the value; move the comment, or put the value in quotes"
    )]
    HashDropped,
    #[error(
        "`\\` is part of the value, but some tools read it as an escape; put the value in single quotes"
    )]
    BackslashKept,
    #[error("the quotation marks are part of the value; only ' and \" enclose one")]
    OtherQuotes,
    #[error("in double quotes, `\\` begins an escape; put a Windows path in single quotes")]
    WindowsPath,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct EnvFile {
    pub variables: BTreeMap<String, String>,
    pub warnings: Vec<Problem>,
}

/// Where a name is looked up if the file has not defined it, in this order.
#[derive(Clone, Copy)]
pub struct Outside<'a> {
    pub earlier_files: &'a BTreeMap<String, String>,
    pub shell: &'a dyn Fn(&str) -> Option<String>,
}

impl EnvFile {
    /// # Errors
    /// The first entry that is invalid.
    pub fn parse(text: &str, outside: Outside<'_>) -> Result<Self, Problem> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let (mut file, mut lines) = (Self::default(), BTreeMap::new());
        let (mut rest, mut line, mut room) = (text.as_str(), 1, BYTES_MAX);
        while !rest.is_empty() {
            let (first, mut next) = split_line(rest);
            if !first.trim().is_empty() && !first.trim_start().starts_with('#') {
                let problem = |reason| Problem { line, reason };
                let (name, start) = split_name(first).map_err(problem)?;
                room = room.saturating_sub(name.len());
                let mut expander = Expander::new(&file.variables, outside, room);
                next = read_value(&rest[start..], &mut expander).map_err(problem)?;
                let (value, mut warnings) = expander.finish();
                warnings.extend(lines.insert(name, line).map(Reason::Repeated));
                file.warnings.extend(warnings.into_iter().map(problem));
                room -= value.len();
                file.variables.insert(name.to_owned(), value);
            }
            line += rest[..rest.len() - next.len()].matches('\n').count();
            rest = next;
        }
        Ok(file)
    }
}

/// The names that a file appears to set, also if it is invalid.
pub fn names(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter_map(|line| Some(split_name(line).ok()?.0))
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() && c != '\n'
}

/// The name, and the offset after its `=` or `:`.
fn split_name(line: &str) -> Result<(&str, usize), Reason> {
    let at = line.find(['=', ':']).ok_or(Reason::NotAnEntry)?;
    // Otherwise a line with only a URL would be an entry.
    if line[at..].starts_with(':') && !line[at + 1..].starts_with(is_blank) {
        return Err(Reason::NotAnEntry);
    }
    let name = line[..at].trim();
    let exported = name
        .strip_prefix("export")
        .filter(|rest| rest.starts_with(is_blank));
    let name = exported.map_or(name, str::trim_start);
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-.[]".contains(c);
    if name.is_empty() || !name.chars().all(is_allowed) {
        return Err(Reason::InvalidName);
    }
    Ok((name, at + 1))
}

/// Passes the value at the start of `text` to `expander`, and returns the lines after it.
fn read_value<'a>(text: &'a str, expander: &mut Expander<'_>) -> Result<&'a str, Reason> {
    let start = text.trim_start_matches(is_blank);
    let Some(quote) = start.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        let (line, rest) = split_line(text);
        read_unquoted(line, expander)?;
        return Ok(rest);
    };
    let mut is_escaped = false;
    let end = start[1..].split_once(|c| {
        let ends = c == quote && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        ends
    });
    let (value, rest) = end.ok_or(Reason::Unclosed)?;
    let (after, rest) = split_line(rest);
    if !after.trim().is_empty() && !after.trim_start().starts_with('#') {
        return Err(Reason::AfterQuote);
    }
    if quote == '"' && value.get(1..3) == Some(":\\") && value.get(3..4) != Some("\\") {
        expander.warn(Reason::WindowsPath);
    }
    match quote {
        '"' => expander.expand(value, true)?,
        _ => expander.push(&value.replace("\\'", "'"))?,
    }
    Ok(rest)
}

fn read_unquoted(line: &str, expander: &mut Expander<'_>) -> Result<(), Reason> {
    let mut hashes = line.match_indices('#').map(|(at, _)| &line[..at]);
    let before_comment = hashes.find(|before| before.ends_with([' ', '\t']));
    if before_comment.is_some_and(|before| before.ends_with('\t') || before.trim().is_empty()) {
        expander.warn(Reason::HashDropped);
    }
    let value = before_comment.unwrap_or(line).trim();
    if value.contains('#') {
        expander.warn(Reason::HashKept);
    }
    if value.starts_with(['`', '“', '‘', '„']) {
        expander.warn(Reason::OtherQuotes);
    }
    expander.expand(value, false)
}
