//! The normal form of a path, which rules are matched with.

use std::borrow::Cow;

/// The number in `digits` hexadecimal digits at the start of `text`.
pub(super) fn hex(text: &[u8], digits: usize) -> Option<u32> {
    let mut digits = text.get(..digits)?.iter();
    digits.try_fold(0, |sum, digit| {
        Some(sum * 16 + char::from(*digit).to_digit(16)?)
    })
}

/// The decoded bytes of a path, each with its spelling.
fn decoded(mut path: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let escaped = path.strip_prefix(b"%").and_then(|rest| hex(rest, 2));
        let (byte, length) = escaped.map_or((*path.first()?, 1), |byte| (byte as u8, 3));
        Some((byte, path.split_off(..length)?))
    })
}

/// Whether the path has no other reading. Most have none.
pub(super) fn is_plain(path: &[u8]) -> bool {
    let is_special = |pair: &[u8]| matches!(pair, [_, b'%' | b'\\'] | [b'/', b'/' | b'.']);
    !path.windows(2).any(is_special)
}

/// Removes empty segments and dot segments (RFC 3986, 5.2.4). The others keep their encoding.
///
/// As in nginx, an encoded slash separates segments, and as in the URL Standard, a backslash does. Servlet containers read
/// `..;x` as `..`.
pub(super) fn resolve(path: &[u8]) -> Vec<u8> {
    let bytes: Vec<_> = decoded(path).collect();
    let (mut resolved, mut is_directory) = (Vec::with_capacity(path.len()), false);
    for segment in bytes.split(|(byte, _)| matches!(byte, b'/' | b'\\')) {
        is_directory = true;
        match segment {
            [] | [(b'.', _)] | [(b'.', _), (b';', _), ..] => {}
            [(b'.', _), (b'.', _)] | [(b'.', _), (b'.', _), (b';', _), ..] => {
                let parent = resolved.iter().rposition(|byte| *byte == b'/');
                resolved.truncate(parent.unwrap_or(0));
            }
            _ => {
                is_directory = false;
                resolved.push(b'/');
                resolved.extend(segment.iter().flat_map(|(_, spelling)| *spelling));
            }
        }
    }
    resolved.extend(is_directory.then_some(b'/'));
    resolved
}

/// The path with its escapes decoded once.
pub(super) fn decode(path: &[u8]) -> Vec<u8> {
    decoded(path).map(|(byte, _)| byte).collect()
}

/// The path without the spelling of its first `count` decoded bytes.
pub(super) fn skip(path: &[u8], count: usize) -> &[u8] {
    let spellings = decoded(path)
        .take(count)
        .map(|(_, spelling)| spelling.len());
    &path[spellings.sum()..]
}

/// The [resolved](resolve) and decoded path.
pub(super) fn normalize(path: &[u8]) -> Cow<'_, [u8]> {
    match is_plain(path) {
        true => Cow::Borrowed(path),
        false => Cow::Owned(decode(&resolve(path))),
    }
}
