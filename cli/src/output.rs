//! Printing: tables, JSON, sizes, errors, prompts.

use std::io::{BufRead, IsTerminal, Read, Write};

pub(crate) use euston_machine::describe::{sentence, size};
use serde::Serialize;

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
    let mut out = std::io::stdout().lock();
    serde_json::to_writer_pretty(&mut out, value)?;
    writeln!(out)?;
    Ok(())
}

/// Prints lines to stdout.
///
/// # Errors
/// When stdout is closed, as by `| head`.
pub(crate) fn text(text: &str) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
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
