//! Decides whether any application could read a path as a restricted one.
//!
//! Applications differ in how often they decode, in case, and in which segments they drop and when. One normal form cannot
//! stand for all, so a path is folded to what the readings have in common. Where a reading can drop segments, a restricted
//! path counts wherever its segments occur in order.

use super::path::hex;
use euston_api::gateway::Extent;

/// A path that is decoded completely and in lower case, without empty segments, parameters, trailing dots and outer spaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Folded {
    segments: Vec<String>,
    /// The numbers of segments after which some reading ends the path, in ascending order.
    ends: Vec<usize>,
    /// Whether some reading drops a segment.
    pub(super) is_ambiguous: bool,
}

/// Decodes `%XX` and `%uXXXX` until none is left, in linear time. Removes tabs and line breaks, as URL parsers do.
fn decode_fully(path: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(path.len());
    for byte in path {
        decoded.push(*byte);
        loop {
            if let [.., b'\t' | b'\n' | b'\r'] = decoded[..] {
                decoded.pop();
            } else if let [.., b'%', high, low] = decoded[..]
                && let Some(byte) = hex(&[high, low], 2)
            {
                decoded.truncate(decoded.len() - 3);
                decoded.push(byte as u8);
            } else if let Some([b'%', b'u' | b'U', digits @ ..]) = decoded.last_chunk::<6>()
                && let Some(character) = hex(digits, 4).and_then(char::from_u32)
            {
                decoded.truncate(decoded.len() - 6);
                decoded.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                break;
            }
        }
    }
    decoded
}

fn fold_character(character: char) -> Option<char> {
    match character {
        '\\' => Some('/'),
        _ if character.is_ascii() => Some(character.to_ascii_lowercase()),
        // The full-width forms of ASCII, which Unicode normalisation replaces.
        '\u{ff01}'..='\u{ff5e}' => fold_character(char::from_u32(u32::from(character) - 0xfee0)?),
        _ => character.to_uppercase().flat_map(char::to_lowercase).next(),
    }
}

impl Folded {
    pub(super) fn of(path: &str) -> Self {
        const ENDS: [char; 4] = [';', '?', '#', '\0'];
        let decoded = decode_fully(path.as_bytes());
        let text: String = String::from_utf8_lossy(&decoded)
            .chars()
            .filter_map(fold_character)
            .collect();
        let hides_slash = || text.matches('/').count() != path.matches('/').count();
        let mut is_ambiguous = text.contains(';') && hides_slash();
        let (mut segments, mut ends) = (Vec::new(), Vec::new());
        for segment in text.split('/').skip(1) {
            let name = segment.split(ENDS).next().unwrap_or_default().trim_start();
            match name.trim_end_matches(|c: char| c == '.' || c.is_whitespace() || c.is_control()) {
                // After a leading `//`, a URL parser takes the first segment for a host.
                "" => is_ambiguous |= name.contains("..") || (segments.is_empty() && text != "/"),
                name => segments.push(name.to_owned()),
            }
            ends.extend(segment.contains(ENDS).then_some(segments.len()));
        }
        ends.push(segments.len());
        Self {
            segments,
            ends,
            is_ambiguous,
        }
    }

    /// As a path, for a pattern.
    pub(super) fn text(&self) -> String {
        format!("/{}", self.segments.join("/"))
    }

    pub(super) fn len(&self) -> usize {
        self.segments.len()
    }
}

/// Some paths in all their spellings.
pub struct ExactPaths(Vec<Restriction>);

impl ExactPaths {
    /// The paths have no query.
    pub fn new<'a>(paths: impl Iterator<Item = &'a str>) -> Self {
        Self(
            paths
                .map(|path| Restriction::new(path, Extent::Exact))
                .collect(),
        )
    }

    /// Whether an application could read this path as one of them.
    pub fn cover(&self, path: &str) -> bool {
        let folded = std::cell::LazyCell::new(|| Folded::of(path));
        self.0.iter().any(|one| one.covers(&folded))
    }
}

/// The paths of a restricted rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Restriction {
    start: Folded,
    extent: Extent,
    /// Whether its last segment may go on.
    is_partial: bool,
}

impl Restriction {
    pub(super) fn new(start: &str, extent: Extent) -> Self {
        let is_partial = matches!(extent, Extent::Text | Extent::Unknown) && !start.ends_with('/');
        Self {
            start: Folded::of(start),
            extent,
            is_partial,
        }
    }

    /// Orders rules by how specific they are: segments, then exactness. Nothing is known to be more specific than a pattern.
    pub(super) fn rank(&self) -> (usize, bool) {
        match self.extent {
            Extent::Unknown => (usize::MAX, true),
            extent => (self.start.len(), extent == Extent::Exact),
        }
    }

    pub(super) fn covers(&self, path: &Folded) -> bool {
        let mut given = path.segments.iter();
        let has_start = self
            .start
            .segments
            .iter()
            .enumerate()
            .all(|(index, wanted)| {
                let is_partial = self.is_partial && index + 1 == self.start.len();
                let matches =
                    |given: &String| given == wanted || (is_partial && given.starts_with(wanted));
                match path.is_ambiguous {
                    true => given.any(matches),
                    false => given.next().is_some_and(matches),
                }
            });
        let may_end = path.is_ambiguous || path.ends.binary_search(&self.start.len()).is_ok();
        has_start && (self.extent != Extent::Exact || may_end)
    }
}
