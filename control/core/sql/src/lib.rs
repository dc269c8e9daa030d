//! Splits SQL into tokens and statements (<https://www.sqlite.org/lang.html>).
//!
//! SQLite copies all the text that it is given to prepare one statement, so a script must be split to run in linear time.

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

/// The characters of a statement, and of SQLite's message, that an error quotes.
const QUOTED_CHARS_MAX: usize = 200;

/// One statement of a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Statement<'a> {
    /// Where it begins in the script, in bytes.
    pub offset: usize,
    /// From its first token through its semicolon, or to the end of the script.
    pub text: &'a str,
}

/// The tokens of `sql`, without comments. Numbers, operators and strings with doubled quotes may be split.
pub fn tokens(sql: &str) -> impl Iterator<Item = &str> {
    tokens_and_comments(sql).filter_map(|(_, token)| (!is_comment(token)).then_some(token))
}

/// A byte order mark, as between concatenated files, counts as a comment.
pub fn is_comment(token: &str) -> bool {
    matches!(
        token.as_bytes(),
        [b'-', b'-', ..] | [b'/', b'*', ..] | [0xef, 0xbb, 0xbf]
    )
}

/// With their offsets. A line comment includes its line end.
pub fn tokens_and_comments(mut sql: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_word = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'$' | 0x80..);
    let total = sql.len();
    std::iter::from_fn(move || {
        sql = sql.trim_ascii_start();
        let through = |end: char| sql[1..].find(end).map_or(sql.len(), |at| at + 2);
        let length = match sql.as_bytes() {
            [] => return None,
            [b'-', b'-', ..] => through('\n'),
            [b'/', b'*', ..] => sql[2..].find("*/").map_or(sql.len(), |at| at + 4),
            [0xef, 0xbb, 0xbf, ..] => 3,
            [quote @ (b'\'' | b'"' | b'`'), ..] => through(char::from(*quote)),
            [b'[', ..] => through(']'),
            _ => sql.bytes().take_while(is_word).count().max(1),
        };
        let (offset, (token, rest)) = (total - sql.len(), sql.split_at(length));
        sql = rest;
        Some((offset, token))
    })
}

/// Whether a token is one of the keywords.
pub fn is_any(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(token))
}

/// The statements of `script` that are not empty.
pub fn statements(script: &str) -> impl Iterator<Item = Statement<'_>> {
    const BEFORE_TRIGGER: [&str; 6] = ["explain", "query", "plan", "create", "temp", "temporary"];
    let offset_of = move |token: &str| token.as_ptr().addr() - script.as_ptr().addr();
    let mut rest = tokens(script);
    std::iter::from_fn(move || {
        let offset = offset_of(rest.find(|token| *token != ";")?);
        let keyword = tokens(&script[offset..]).find(|token| !is_any(token, &BEFORE_TRIGGER));
        let is_trigger = keyword.is_some_and(|keyword| is_any(keyword, &["trigger"]));
        let mut before = ["", ""];
        let last = rest.find(|token| {
            // The statements in a trigger's body have semicolons of their own.
            let is_last =
                *token == ";" && (!is_trigger || before[0] == ";" && is_any(before[1], &["end"]));
            before = [before[1], *token];
            is_last
        });
        let text = &script[offset..last.map_or(script.len(), |last| offset_of(last) + 1)];
        Some(Statement { offset, text })
    })
}

impl Statement<'_> {
    /// Describes an error at its byte `at`, on one line. `script` begins on `first_line`.
    pub fn describe(
        &self,
        (script, first_line): (&str, usize),
        message: &str,
        at: usize,
    ) -> String {
        let before = script.bytes().take(self.offset.saturating_add(at));
        let line = first_line + before.filter(|byte| *byte == b'\n').count();
        format!("line {line}: {}, in: {}", quote(message), quote(self.text))
    }
}

fn quote(text: &str) -> String {
    let words = text.split(|c: char| c == ' ' || c.is_control());
    let words = words.filter(|word| !word.is_empty());
    let mut chars = words
        .flat_map(|word| " ".chars().chain(word.chars()))
        .skip(1);
    let quoted: String = chars.by_ref().take(QUOTED_CHARS_MAX).collect();
    quoted + chars.next().map_or("", |_| "...")
}
