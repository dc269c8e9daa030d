//! Emulates Linux's line discipline in canonical mode, because guests have no terminal. Input is
//! echoed and can be edited until the line ends, and Ctrl-C terminates the program. The client's
//! own terminal is in raw mode and does none of this.

use bytes::Bytes;
use euston_sandbox::{Echo, Input};

/// Bytes of a line that is being typed, as on Linux; further ones ring the bell.
const LINE_BYTES_MAX: usize = 4095;

const INTERRUPT: u8 = 0x03;
const END: u8 = 0x04;
const BACKSPACE: u8 = 0x08;
const REPRINT: u8 = 0x12;
const KILL: u8 = 0x15;
const ERASE_WORD: u8 = 0x17;
const QUIT: u8 = 0x1c;
const DELETE: u8 = 0x7f;

/// The line that is being typed.
#[derive(Debug, Default)]
pub(crate) struct Terminal {
    line: Vec<u8>,
    echo: Echo,
}

/// The result of processing some keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Typed {
    /// For the screen.
    pub(crate) echo: Vec<u8>,
    /// For the program: whole lines.
    pub(crate) input: Vec<u8>,
    pub(crate) end: Option<End>,
}

/// What a key terminates. Input after that key is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The program's input.
    Input,
    /// The program.
    Program,
}

impl Terminal {
    /// `None` if the input is not a terminal.
    pub(crate) fn of(input: &Input) -> Option<Self> {
        Some(Self {
            line: Vec::new(),
            echo: input.echo()?,
        })
    }

    /// Takes what was typed.
    pub(crate) fn take(&mut self, keys: &[u8]) -> Typed {
        let mut typed = self.edit(keys);
        if !self.echo.is_on() {
            typed.echo.clear();
        }
        typed
    }

    fn edit(&mut self, keys: &[u8]) -> Typed {
        let mut typed = Typed::default();
        for &key in keys {
            match key {
                b'\r' | b'\n' => {
                    self.line.push(b'\n');
                    typed.input.append(&mut self.line);
                    typed.echo.push(b'\n');
                }
                BACKSPACE | DELETE => {
                    self.erase(&mut typed.echo);
                }
                ERASE_WORD => {
                    while self.line.last().is_some_and(u8::is_ascii_whitespace) {
                        self.erase(&mut typed.echo);
                    }
                    while self
                        .line
                        .last()
                        .is_some_and(|byte| !byte.is_ascii_whitespace())
                    {
                        self.erase(&mut typed.echo);
                    }
                }
                KILL => while self.erase(&mut typed.echo) {},
                REPRINT => {
                    typed.echo.extend_from_slice(b"^R\n");
                    for &byte in &self.line {
                        show(byte, &mut typed.echo);
                    }
                }
                END if self.line.is_empty() => {
                    typed.end = Some(End::Input);
                    return typed;
                }
                // The program gets what there is, without an end of line.
                END => typed.input.append(&mut self.line),
                INTERRUPT | QUIT => {
                    self.line.clear();
                    show(key, &mut typed.echo);
                    typed.echo.push(b'\n');
                    typed.end = Some(End::Program);
                    return typed;
                }
                _ if self.line.len() >= LINE_BYTES_MAX => typed.echo.push(0x07),
                _ => {
                    self.line.push(key);
                    show(key, &mut typed.echo);
                }
            }
        }
        typed
    }

    /// Erases the last character; `false` if there is none.
    fn erase(&mut self, echo: &mut Vec<u8>) -> bool {
        let Some(mut last) = self.line.pop() else {
            return false;
        };
        // The rest of a character of several bytes.
        while last & 0xc0 == 0x80
            && let Some(before) = self.line.pop()
        {
            last = before;
        }
        let columns = if is_control(last) { 2 } else { 1 };
        for _ in 0..columns {
            echo.extend_from_slice(b"\x08 \x08");
        }
        true
    }
}

fn is_control(byte: u8) -> bool {
    byte.is_ascii_control() && byte != b'\t'
}

/// Control characters are shown as `^C`. A tab takes one column, so that it can be erased.
fn show(byte: u8, echo: &mut Vec<u8>) {
    match byte {
        b'\t' => echo.push(b' '),
        byte if is_control(byte) => echo.extend_from_slice(&[b'^', byte ^ 0x40]),
        byte => echo.push(byte),
    }
}

/// Adds a carriage return to each line feed, as a raw terminal needs.
pub(crate) fn on_screen(bytes: Bytes) -> Bytes {
    if !bytes.contains(&b'\n') {
        return bytes;
    }
    let mut screen = Vec::with_capacity(bytes.len() + bytes.len() / 16 + 1);
    for &byte in &bytes {
        if byte == b'\n' {
            screen.push(b'\r');
        }
        screen.push(byte);
    }
    screen.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_shown_corrected_and_handed_over_whole() {
        let gone = "\x08 \x08";
        for (keys, echo, input, end) in [
            ("hi\r", "hi\n", "hi\n", None),
            ("hi", "hi", "", None),
            ("hx\x7fi\r", &*format!("hx{gone}i\n"), "hi\n", None),
            ("\x7f", "", "", None),
            ("ü\x08u\r", &format!("ü{gone}u\n"), "u\n", None),
            (
                "\x1b[A\x7f\x7f\x7f\r",
                &format!("^[[A{}\n", gone.repeat(4)),
                "\n",
                None,
            ),
            (
                "a bc \x17\r",
                &format!("a bc {}\n", gone.repeat(3)),
                "a \n",
                None,
            ),
            (
                "ab\x15c\r",
                &format!("ab{}c\n", gone.repeat(2)),
                "c\n",
                None,
            ),
            ("ab\x12\r", "ab^R\nab\n", "ab\n", None),
            ("ab\x04", "ab", "ab", None),
            ("a\r\x04b", "a\n", "a\n", Some(End::Input)),
            ("ab\x03cd\r", "ab^C\n", "", Some(End::Program)),
        ] {
            let typed = Terminal::default().take(keys.as_bytes());
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            assert_eq!(text(&typed.echo), echo, "{keys:?}");
            assert_eq!(
                (text(&typed.input).as_str(), typed.end),
                (input, end),
                "{keys:?}"
            );
        }
    }

    #[test]
    fn a_line_is_bounded() {
        let mut terminal = Terminal::default();
        let typed = terminal.take(&[b'x'; 10_000]);
        assert_eq!(
            typed.echo.iter().filter(|byte| **byte == 7).count(),
            10_000 - LINE_BYTES_MAX
        );
        assert_eq!(terminal.take(b"\r").input.len(), LINE_BYTES_MAX + 1);
    }

    #[test]
    fn lines_begin_at_the_left() {
        for (printed, screen) in [("a", "a"), ("a\nb\n", "a\r\nb\r\n")] {
            assert_eq!(on_screen(Bytes::from(printed)), screen);
        }
    }
}
