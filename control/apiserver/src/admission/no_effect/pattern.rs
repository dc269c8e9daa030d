//! Finds settings in an object.
//!
//! | Pattern | Matches |
//! | --- | --- |
//! | `a.b` | the field, unless it is null, false or empty |
//! | `a[].b` | the field of each item of a list |
//! | `a[example.com/b]` | a key of a map, with any value |
//! | `a*`, `*a` | any text in place of the `*`, in names, keys and values |
//! | `a: x`, `a: not x` | the field if it is a string with this value, or with another |
//!
//! `containers` also matches `initContainers` and `ephemeralContainers`.

use std::fmt;

use euston_fields::Tree;

/// A step of a pattern.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Field(&'a str),
    Key(&'a str),
    Items,
}

/// The first step of a path, and the rest.
pub(super) fn split(path: &str) -> Option<(Step<'_>, &str)> {
    if let Some(rest) = path.strip_prefix('[') {
        return match rest.split_once(']')? {
            ("", rest) => Some((Step::Items, rest)),
            (key, rest) => Some((Step::Key(key), rest)),
        };
    }
    let path = path.trim_start_matches('.');
    let (name, rest) = path.split_at(path.find(['.', '[']).unwrap_or(path.len()));
    (!name.is_empty()).then_some((Step::Field(name), rest))
}

/// Calls `found` with the path of each match. `root` is the path of `object` itself.
pub(super) fn find(object: &Tree<'_>, root: &str, pattern: &str, found: &mut dyn FnMut(&str)) {
    let (path, wanted) = match pattern.split_once(": ") {
        Some((path, wanted)) => (path, Some(wanted)),
        None => (pattern, None),
    };
    walk(object, path, format_args!("{root}"), &mut |at, value| {
        let text = match (wanted, value) {
            // The presence of a label can be its meaning.
            (None, _) if path.ends_with(']') => at.to_string(),
            (None, value) if is_set(value) => at.to_string(),
            (Some(wanted), Tree::String(text)) if has_value(wanted, text) => {
                format!("{at} {text:?}")
            }
            _ => return,
        };
        found(text.trim_start_matches('.'));
    });
}

type Visit<'a> = dyn FnMut(fmt::Arguments<'_>, &Tree<'_>) + 'a;

/// `at` is formatted only for a match, so an object without any costs no allocation.
fn walk(value: &Tree<'_>, path: &str, at: fmt::Arguments<'_>, visit: &mut Visit<'_>) {
    match (split(path), value) {
        (None, _) => visit(at, value),
        (Some((Step::Items, rest)), Tree::List(items)) => {
            for (index, item) in items.iter().enumerate() {
                walk(item, rest, format_args!("{at}[{index}]"), visit);
            }
        }
        (Some((Step::Key(pattern), rest)), Tree::Map(map)) => {
            for (key, value) in map.iter().filter(|(key, _)| matches(pattern, key)) {
                walk(value, rest, format_args!("{at}[{key}]"), visit);
            }
        }
        (Some((Step::Field(pattern), rest)), Tree::Map(map)) => {
            let pattern = if pattern == "containers" {
                "*ontainers"
            } else {
                pattern
            };
            if pattern.contains('*') {
                for (name, value) in map.iter().filter(|(name, _)| matches(pattern, name)) {
                    walk(value, rest, format_args!("{at}.{name}"), visit);
                }
            } else if let Some(value) = map.get(pattern) {
                walk(value, rest, format_args!("{at}.{pattern}"), visit);
            }
        }
        _ => {}
    }
}

/// Whether `text` equals `pattern`, which may start or end with `*`.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(rest), Some(_)) => text.contains(rest.trim_end_matches('*')),
        (Some(suffix), None) => text.ends_with(suffix),
        (None, Some(prefix)) => text.starts_with(prefix),
        (None, None) => text == pattern,
    }
}

fn has_value(wanted: &str, text: &str) -> bool {
    match wanted.strip_prefix("not ") {
        Some(default) => !text.is_empty() && text != default,
        None => matches(wanted, text),
    }
}

fn is_set(value: &Tree<'_>) -> bool {
    match value {
        Tree::Null => false,
        Tree::Bool(set) => *set,
        Tree::Number(_) => true,
        Tree::String(text) => !text.is_empty(),
        Tree::List(items) => !items.is_empty(),
        Tree::Map(map) => map.iter().any(|(_, value)| is_set(value)),
    }
}
