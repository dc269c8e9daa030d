//! Text files as editors and shells save them: in UTF-8 or UTF-16, with or without a byte order mark, and with any line ends.

/// Why a file is not text. The messages quote nothing, because the file may be a credential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The line counts from 1.
    #[error("line {0} is not valid UTF-8; save the file as UTF-8")]
    NotUtf8(usize),
    /// A unit is incomplete, or a surrogate is unpaired.
    #[error("it has a UTF-16 byte order mark but is not UTF-16")]
    NotUtf16,
    /// As in a binary file, in UTF-32, and in UTF-16 without a byte order mark.
    #[error(
        "line {0} has a NUL character; the text must be UTF-8, or UTF-16 with a byte order mark"
    )]
    Nul(usize),
}

/// Decodes a file. The result has no byte order mark, and its lines end with LF. A CR alone ends a line only in a file without LF.
///
/// # Errors
/// If the bytes are not text in a supported encoding.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let line_after = |before: &[u8]| before.split(|byte| *byte == b'\n').count();
    let converted = utf16(bytes).transpose()?;
    let text = match &converted {
        Some(text) => text,
        None => std::str::from_utf8(bytes)
            .map_err(|error| TextError::NotUtf8(line_after(&bytes[..error.valid_up_to()])))?,
    };
    if let Some((before, _)) = text.split_once('\0') {
        return Err(TextError::Nul(line_after(before.as_bytes())));
    }
    let line_end = if text.contains('\n') { "\r\n" } else { "\r" };
    Ok(text.trim_start_matches('\u{feff}').replace(line_end, "\n"))
}

/// Decodes text that starts with a UTF-16 byte order mark; `None` for other text.
pub(crate) fn utf16(bytes: &[u8]) -> Option<Result<String, TextError>> {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return None,
    };
    let (pairs, odd) = rest.as_chunks();
    let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    Some(match text {
        Ok(text) if odd.is_empty() => Ok(text),
        _ => Err(TextError::NotUtf16),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_and_line_ends_are_normalized_and_other_encodings_are_rejected() {
        for (bytes, expect) in [
            (&b""[..], Ok("")),
            (b"\xef\xbb\xbfa\r\n b \r\n", Ok("a\n b \n")),
            (b"a\rb\r", Ok("a\nb\n")),
            (b"a\rb\n", Ok("a\rb\n")),
            (b"\xff\xfea\0\r\0\n\0\x3d\xd8\x00\xde", Ok("a\n\u{1f600}")),
            (b"\xfe\xff\0\xe9", Ok("\u{e9}")),
            (b"\xff\xfea", Err(TextError::NotUtf16)),
            (b"\xff\xfe\x3d\xd8", Err(TextError::NotUtf16)),
            (b"a\ncaf\xe9\n", Err(TextError::NotUtf8(2))),
            (b"a\0=\0", Err(TextError::Nul(1))),
            (b"\xff\xfe\0\0a\0\0\0", Err(TextError::Nul(1))),
        ] {
            assert_eq!(decode(bytes), expect.map(str::to_owned), "{bytes:?}");
        }
    }

    #[test]
    fn seeded_texts_survive_every_encoding() {
        let pieces = [
            "a",
            "\n",
            "\r",
            " ",
            "\u{feff}",
            "\u{e9}",
            "\u{1f600}",
            "\0",
        ];
        for seed in 0..4096_usize {
            let text = [0, 3, 6, 9].map(|shift| pieces[(seed >> shift) % 8]);
            crate::fuzz::text_file(text.concat().as_bytes());
        }
    }
}
