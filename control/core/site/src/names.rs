//! The paths of a site's files, in URLs and in the image. A file's name is relative to the site.

use http::{HeaderMap, HeaderName};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// See [`Headers`](crate::Headers).
pub const HEADERS: &str = "_headers";
/// See [`Redirects`](crate::Redirects).
pub const REDIRECTS: &str = "_redirects";
/// Beside the site's directory, where no version of a node publishes it. It has the two files, in UTF-8. Images of 0.3.0 lack it.
pub const RULES_DIRECTORY: &str = "rules";
/// Beside the site's directory. It has a directory of assets for each earlier release, named by the Unix time when they expire.
pub const PREVIOUS_DIRECTORY: &str = "previous";
/// On the response to a rewritten request: the path that the site received, a space, and the path of the file that it served.
pub static REWRITTEN: HeaderName = HeaderName::from_static("euston-rewritten");
/// On the response with a file that has several [`aliases`]: what the file's path has after the requested one.
pub static SUFFIX: HeaderName = HeaderName::from_static("euston-file-suffix");

/// What no part of a URL may have.
pub(crate) const IN_URL: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'`');
pub(crate) const IN_PATH: &AsciiSet = &IN_URL.add(b'%').add(b'?').add(b'#');

/// Escapes a decoded path.
pub fn encode(path: &str) -> String {
    utf8_percent_encode(path, IN_PATH).to_string()
}

/// The two paths of [`REWRITTEN`].
pub fn rewritten(response: &HeaderMap) -> Option<(&str, &str)> {
    response.get(&REWRITTEN)?.to_str().ok()?.split_once(' ')
}

/// The name without the suffix of a precompressed file.
pub fn uncompressed(name: &str) -> &str {
    let mut suffixes = [".br", ".gz", ".zst"].into_iter();
    suffixes
        .find_map(|suffix| name.strip_suffix(suffix))
        .unwrap_or(name)
}

/// Whether it is `_headers` or `_redirects`, or a compressed copy.
pub fn is_rules(name: &str) -> bool {
    [HEADERS, REDIRECTS].contains(&uncompressed(name))
}

/// All paths at which the content of the file with this path is served, starting with its own.
pub fn aliases(path: &str) -> impl Iterator<Item = &str> {
    let plain = uncompressed(path);
    let directory = plain
        .strip_suffix("index.html")
        .filter(|rest| rest.ends_with('/'));
    [
        Some(path),
        (plain != path).then_some(plain),
        plain.strip_suffix(".html"),
        directory,
    ]
    .into_iter()
    .flatten()
}
