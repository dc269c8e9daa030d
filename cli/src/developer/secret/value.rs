//! Reads a secret value from a file, a pipe or a terminal. No message contains the value.

use std::io::{BufRead, IsTerminal, Read};
use std::path::Path;

use anyhow::{Context, ensure};
use euston_machine::text_file;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

/// Linux's terminal driver silently cuts a line at this length.
const TERMINAL_LINE_BYTES_MAX: usize = 4095;

pub(super) fn read(key: &str, file: Option<&Path>, is_raw: bool) -> anyhow::Result<Vec<u8>> {
    let stdin = std::io::stdin();
    let bytes = match file {
        Some(file) => text_file::bytes(file, text_file::BYTES_MAX)?,
        None if stdin.is_terminal() => prompt(key)?,
        None => text_file::bytes_from(stdin.lock(), "standard input", text_file::BYTES_MAX)?,
    };
    if is_raw { Ok(bytes) } else { text(&bytes) }
}

/// A single line loses its line end, which `echo` and editors add. Several lines, such as a PEM file, keep theirs.
fn text(bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    let text =
        text_file::decode(bytes).context("the value is not text; --raw stores it as it is")?;
    let line = text.strip_suffix('\n').filter(|line| !line.contains('\n'));
    let value = line.unwrap_or(&text);
    ensure!(!value.is_empty(), "the value is empty; --raw allows that");
    Ok(value.into())
}

/// Reads a line without echo.
fn prompt(key: &str) -> anyhow::Result<Vec<u8>> {
    let stdin = std::io::stdin();
    let before = tcgetattr(&stdin)?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&stdin, OptionalActions::Flush, &hidden)?;
    eprint!("Value of {key} (hidden): ");
    let mut line = Vec::new();
    let mut input = stdin.lock().take(text_file::BYTES_MAX);
    let result = input.read_until(b'\n', &mut line);
    // Further pasted lines would reach the shell.
    let unread = rustix::io::ioctl_fionread(&stdin).unwrap_or(0);
    tcsetattr(&stdin, OptionalActions::Flush, &before)?;
    eprintln!();
    result?;
    line.pop_if(|byte| *byte == b'\n');
    ensure!(
        line.len() < TERMINAL_LINE_BYTES_MAX && unread == 0,
        "the value has several lines or is too long for a terminal; use a pipe or --from-file"
    );
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_loses_its_line_end() {
        for (input, expect) in [
            (&b"a b \n"[..], Some("a b ")),
            (b"\xef\xbb\xbfa\r\n", Some("a")),
            (b"\xff\xfea\0\r\0\n\0", Some("a")),
            (b"a\r\nb\r\n", Some("a\nb\n")),
            (b"\n", None),
            (b"\x80\0", None),
        ] {
            assert_eq!(text(input).ok().as_deref(), expect.map(str::as_bytes));
        }
    }
}
