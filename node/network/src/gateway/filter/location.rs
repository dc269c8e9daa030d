//! The targets of rewrites and redirects. No I/O.

use super::super::entry::Entry;
use super::super::path;
use euston_gateway::model::{PathChange, PathMatch};
use http::Uri;
use http::uri::PathAndQuery;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// What is escaped in a query's value, and so is text in any part of a URL.
pub(in crate::gateway) const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// What is escaped in a path (RFC 3986, 3.3).
const IN_PATH: &AsciiSet = &IN_QUERY
    .remove(b'/')
    .remove(b':')
    .remove(b'@')
    .remove(b'!')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b'+')
    .remove(b',')
    .remove(b';')
    .remove(b'=');

/// The part of a path after the rule's prefix, as it was sent unless it has empty or dot segments.
fn after_prefix(entry: &Entry, sent: &str) -> Vec<u8> {
    let sent = sent.as_bytes();
    let resolved = (!path::is_plain(sent)).then(|| path::resolve(sent));
    let resolved = resolved.filter(|resolved| path::decode(resolved) != path::decode(sent));
    let rest = path::skip(resolved.as_deref().unwrap_or(sent), entry.path.len());
    // The slash after the prefix may have been an escaped one.
    match rest.is_empty() {
        true => Vec::new(),
        false => [b"/", path::skip(rest, 1)].concat(),
    }
}

/// As in nginx, groups match the decoded path.
fn expand(template: &str, entry: &Entry, sent: &str) -> Vec<u8> {
    let normal = path::normalize(sent.as_bytes());
    let groups = match &entry.rule.path {
        PathMatch::Pattern(pattern) => pattern.captures(&normal),
        _ => None,
    };
    let mut parts = template.split('$');
    let mut target = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut rest = part.chars();
        let number = rest.next().and_then(|digit| digit.to_digit(10));
        let group = number.and_then(|number| groups.as_ref()?.get(number as usize));
        let escaped = if target.contains('?') {
            IN_QUERY
        } else {
            IN_PATH
        };
        target.extend(percent_encode(
            group.map_or(&[], |group| group.as_bytes()),
            escaped,
        ));
        target += rest.as_str();
    }
    target.into_bytes()
}

/// The new path, with the request's query. `None` if it is invalid, or would lead out of the directory that it starts with.
pub(in crate::gateway) fn changed(
    change: &PathChange,
    entry: &Entry,
    uri: &Uri,
) -> Option<PathAndQuery> {
    let mut target = match change {
        PathChange::Full(path) => path.clone().into_bytes(),
        PathChange::Prefix(prefix) => [
            prefix.trim_end_matches('/').as_bytes(),
            &after_prefix(entry, uri.path()),
        ]
        .concat(),
        PathChange::Template(template) => expand(template, entry, uri.path()),
    };
    if !target.starts_with(b"/") {
        target.insert(0, b'/');
    }
    // A URL parser would take what follows `//` for a host.
    target.drain(..target.iter().take_while(|byte| **byte == b'/').count() - 1);
    if let Some(query) = uri.query() {
        target.push(if target.contains(&b'?') { b'&' } else { b'?' });
        target.extend(query.bytes());
    }
    let target = PathAndQuery::try_from(target).ok()?;
    let mut segments = target.path().split('/');
    (!segments.any(|one| one == ".." || one.starts_with("..;"))).then_some(target)
}
