//! Keeps text that an application or its visitors chose from controlling the user's terminal. Pipes and files get it
//! unchanged.
//!
//! All text for stdout passes through [`crate::common::output`]. For stderr, this module replaces two macros in the whole crate.

use std::borrow::Cow;
use std::io::IsTerminal;

macro_rules! eprint {
    ($($arguments:tt)*) => {
        std::eprint!("{}", $crate::common::terminal::for_stream(&std::io::stderr(), &format!($($arguments)*)))
    };
}

macro_rules! eprintln {
    () => {
        eprint!("\n")
    };
    ($($arguments:tt)*) => {
        eprint!("{}\n", format_args!($($arguments)*))
    };
}

const RESET_COLOURS: &str = "\x1b[0m";

pub(crate) fn for_stream<'a>(stream: &impl IsTerminal, text: &'a str) -> Cow<'a, str> {
    match stream.is_terminal() {
        true => escape(text).into(),
        false => text.into(),
    }
}

/// Escapes all control characters but line feeds and tabs. JSON stays valid.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | '\t' => escaped.push(character),
            '\0'..' ' => escaped.extend(character.escape_default()),
            // JSON strings may contain these.
            '\x7f'..='\u{9f}' => escaped += &format!("\\u{:04x}", u32::from(character)),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// As [`escape`], but keeps the sequences that set colours, until the end of their line.
pub(crate) fn escape_log(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for line in text.lines() {
        let mut parts = line.split("\x1b[");
        escaped += &escape(parts.next().unwrap_or_default());
        let mut has_colours = false;
        for part in parts {
            let command = part.trim_start_matches(|c| matches!(c, '0'..='9' | ';' | ':'));
            let is_colour = command.starts_with('m');
            has_colours |= is_colour;
            escaped += if is_colour { "\x1b[" } else { "\\u{1b}[" };
            escaped += &escape(part);
        }
        escaped += if has_colours { RESET_COLOURS } else { "" };
        escaped.push('\n');
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_line_feeds_tabs_and_the_colours_of_logs_reach_a_terminal() {
        let text = "é\t\x1b[2J\x1b]0;title\x07\r\u{9b}1m\n";
        let expected = "é\t\\u{1b}[2J\\u{1b}]0;title\\u{7}\\r\\u009b1m\n";
        assert_eq!(escape(text), expected);
        assert_eq!(escape_log(text), expected);
        assert_eq!(escape("\x1b[31m"), "\\u{1b}[31m");
        assert_eq!(escape_log("\x1b[1;31ma\r\nb\n"), "\x1b[1;31ma\x1b[0m\nb\n");
    }

    #[test]
    fn json_keeps_its_value() {
        let value = serde_json::json!("\x1b\x7f\u{9b}");
        let escaped = escape(&value.to_string());
        assert!(!escaped.contains(char::is_control));
        assert_eq!(escaped.parse::<serde_json::Value>().unwrap(), value);
    }
}
