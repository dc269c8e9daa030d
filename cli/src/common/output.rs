//! Printing: tables, JSON, sizes, errors, prompts.

use std::io::{BufRead, IsTerminal, Read, Write};

pub(crate) use euston_machine::describe::size;
use serde::Serialize;

use crate::common::terminal;
pub(crate) use crate::common::unreachable::sentence;

/// A wider cell shifts the rest of its own row, instead of padding every other row.
const COLUMN_WIDTH_MAX: usize = 256;
const ANSWER_BYTES_MAX: u64 = 64;

/// Asks a question on the terminal. `None` if standard input is not one.
pub(crate) fn confirm(question: &str) -> std::io::Result<Option<bool>> {
    let (stdin, mut answer) = (std::io::stdin(), String::new());
    if !stdin.is_terminal() {
        return Ok(None);
    }
    eprint!("{question} [y/N] ");
    stdin.lock().take(ANSWER_BYTES_MAX).read_line(&mut answer)?;
    Ok(Some(matches!(
        answer.trim().to_lowercase().as_str(),
        "y" | "yes"
    )))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text
    Text,
    /// JSON
    Json,
}

/// Prints a value as indented JSON.
///
/// # Errors
/// When stdout is closed.
pub(crate) fn json(value: &impl Serialize) -> anyhow::Result<()> {
    text(&(serde_json::to_string_pretty(value)? + "\n"))
}

/// Prints lines to stdout. A terminal gets control characters escaped.
///
/// # Errors
/// When stdout is closed, as by `| head`.
pub(crate) fn text(text: &str) -> anyhow::Result<()> {
    write(terminal::for_stream(&std::io::stdout(), text).as_bytes())
}

/// As [`text`], for whole lines of a log, which keep their colours.
pub(crate) fn log(lines: &str) -> anyhow::Result<()> {
    match std::io::stdout().is_terminal() {
        true => write(terminal::escape_log(lines).as_bytes()),
        false => write(lines.as_bytes()),
    }
}

/// As [`text`], for data that may be binary.
pub(crate) fn bytes(bytes: &[u8]) -> anyhow::Result<()> {
    match std::io::stdout().is_terminal() {
        true => text(&String::from_utf8_lossy(bytes)),
        false => write(bytes),
    }
}

/// Prints one item per line. A terminal gets an item's line feeds escaped too.
pub(crate) fn list(items: &[String]) -> anyhow::Result<()> {
    let is_terminal = std::io::stdout().is_terminal();
    let lines = items.iter().map(|item| match is_terminal {
        true => printable(item) + "\n",
        false => format!("{item}\n"),
    });
    write(String::from_iter(lines).as_bytes())
}

fn write(bytes: &[u8]) -> anyhow::Result<()> {
    if euston_platform::stdio::STDOUT.push(bytes) {
        return Ok(());
    }
    let mut out = std::io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()?;
    Ok(())
}

/// Prints warnings to stderr.
pub(crate) fn warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
}

/// Lines up columns with three spaces between them, as kubectl does.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let widths: Vec<usize> = header
        .iter()
        .enumerate()
        .map(|(column, name)| {
            let cells = rows
                .iter()
                .filter_map(|r| r.get(column))
                .map(|c| c.chars().count());
            let width = cells.chain([name.chars().count()]).max().unwrap_or(0);
            width.min(COLUMN_WIDTH_MAX)
        })
        .collect();
    let mut text = String::new();
    let mut line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for (cell, width) in cells.zip(&widths) {
            line.push_str(&format!("{cell:<width$}   "));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    };
    line(&mut header.iter().copied());
    for row in rows {
        line(&mut row.iter().map(String::as_str));
    }
    text
}

/// Escapes control characters, so that text from an image or a database cannot control the terminal.
pub(crate) fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        match character.is_control() {
            true => printable.extend(character.escape_default()),
            false => printable.push(character),
        }
    }
    printable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let rows = [
            vec!["a".to_owned(), "1".to_owned()],
            vec!["longer".to_owned(), "2".to_owned()],
        ];
        assert_eq!(
            table(&["NAME", "N"], &rows),
            "NAME     N\na        1\nlonger   2\n"
        );
    }
}
