//! The paths that a rule of a [restricted](crate::exposure) Ingress covers.
//!
//! Such an Ingress was written for another controller, which may read its path as a regular expression or a glob.

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress};

/// What follows the literal start of a rule's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Nothing.
    Exact,
    /// Any further segments.
    Segments,
    /// Any text.
    Text,
    /// A pattern that the gateway does not evaluate.
    Unknown,
}

const SPECIAL: [char; 12] = ['(', ')', '[', ']', '{', '}', '*', '+', '?', '|', '$', '\\'];
/// Ends of a pattern that match any text.
const ANY_TEXT: [&str; 8] = ["(.*)$", "(.*)", "(.+)", ".*$", ".*", ".+", "**", "*"];

/// Whether ingress-nginx reads the paths of the Ingress as regular expressions.
pub fn uses_regex(ingress: &Ingress) -> bool {
    ingress
        .metadata
        .annotations
        .iter()
        .flatten()
        .any(|(key, value)| {
            (key.ends_with("/use-regex") && value != "false") || key.ends_with("/rewrite-target")
        })
}

/// The literal start of the rule's path, and what may follow it.
pub fn restricted_extent(rule: &HTTPIngressPath, uses_regex: bool) -> (String, Extent) {
    let path = rule.path.as_deref().unwrap_or("/");
    // Another Ingress of the host can turn regular expressions on, so the text alone may indicate one.
    match rule.path_type.as_str() {
        _ if path.contains(['(', '[', '*']) => split(path),
        "Exact" => (path.to_owned(), Extent::Exact),
        "ImplementationSpecific" if path.contains(SPECIAL) => split(path),
        _ if uses_regex => split(path),
        _ => (path.to_owned(), Extent::Segments),
    }
}

fn split(pattern: &str) -> (String, Extent) {
    let open = ANY_TEXT.iter().find_map(|end| pattern.strip_suffix(end));
    let body = open
        .unwrap_or(pattern)
        .replace("\\.", ".")
        .replace("\\/", "/")
        .replace("\\-", "-");
    let (literal, rest) = body.split_at(body.find(SPECIAL).unwrap_or(body.len()));
    let mut literal = literal.to_owned();
    if rest.starts_with(['?', '*', '+', '{']) {
        // The quantifier applies to the last character.
        let is_slash = literal.pop() == Some('/');
        match rest {
            "?" => return (literal, Extent::Text),
            "?$" if is_slash => return (literal, Extent::Exact),
            _ => {}
        }
    }
    let extent = match rest {
        "" | "()" | "(/?)" | "(/.*)?" => Extent::Text,
        "$" => Extent::Exact,
        "(/|$)" | "($|/)" | "(?:/|$)" | "(/.*)" | "(/.*)?$" | "(/.*|$)" => Extent::Segments,
        _ => Extent::Unknown,
    };
    if extent == Extent::Unknown && has_outer_alternative(rest) {
        literal.clear();
    }
    (literal, extent)
}

/// Whether a `|` may stand outside all groups, so that the pattern has no common start.
fn has_outer_alternative(pattern: &str) -> bool {
    let mut depth = 0;
    // Escapes and classes can hide parentheses.
    let is_uncertain = pattern.contains(['\\', '[']);
    pattern.chars().any(|character| {
        depth += i32::from(character == '(') - i32::from(character == ')');
        character == '|' && (depth <= 0 || is_uncertain)
    })
}
