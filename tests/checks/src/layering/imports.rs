//! Finds the top-level modules of its own crate that a source file refers to.

use std::collections::BTreeSet;

/// The first segment below the crate root of every `crate::` and `super::` path in `code`, whether in a `use` or not.
/// `module` is the path of the file's own module.
pub fn top_level_names<'a>(module: &[&'a str], code: &'a str) -> BTreeSet<&'a str> {
    let tokens = tokens(code);
    let mut found = BTreeSet::new();
    // One entry per open brace: the name of the inline module that it starts, if any.
    let mut braces: Vec<Option<&str>> = Vec::new();
    let mut rest = &tokens[..];
    loop {
        rest = match rest {
            [] => return found,
            ["mod", name, "{", rest @ ..] => {
                braces.push(Some(name));
                rest
            }
            ["{", rest @ ..] => {
                braces.push(None);
                rest
            }
            ["}", rest @ ..] => {
                braces.pop();
                rest
            }
            ["crate" | "super", "::", ..] => {
                let here = module.iter().chain(braces.iter().flatten());
                path(here.copied().collect(), rest, &mut found)
            }
            [_, rest @ ..] => rest,
        };
    }
}

/// Resolves the path or `use` tree at the start of `tokens` from the module `at`, and returns the tokens after it.
fn path<'a, 't>(
    mut at: Vec<&'a str>,
    tokens: &'t [&'a str],
    found: &mut BTreeSet<&'a str>,
) -> &'t [&'a str] {
    let mut rest = match tokens {
        [] => return tokens,
        ["{", inner @ ..] => {
            let mut rest = inner;
            loop {
                rest = match rest {
                    [] => return rest,
                    ["}", after @ ..] => return after,
                    [",", after @ ..] | ["as", _, after @ ..] => after,
                    _ => path(at.clone(), rest, found),
                };
            }
        }
        [segment, rest @ ..] => {
            match *segment {
                "crate" => at.clear(),
                "super" => drop(at.pop()),
                "self" => {}
                name => at.push(name),
            }
            rest
        }
    };
    match rest {
        ["::", after @ ..] => rest = path(at, after, found),
        _ => found.extend(at.first()),
    }
    rest
}

/// Words, `::` and single punctuation characters, without comments and literals.
fn tokens(code: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = ignored_length(rest).unwrap_or_else(|| {
            let length = match first {
                ':' if rest.starts_with("::") => 2,
                c if is_word(c) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
                c => c.len_utf8(),
            };
            tokens.push(&rest[..length]);
            length
        });
        rest = rest[length..].trim_start();
    }
    tokens
}

/// The length of the comment, string or character literal at the start of `text`.
fn ignored_length(text: &str) -> Option<usize> {
    let through = |from: usize, end: &str| {
        let at = text[from..].find(end);
        Some(at.map_or(text.len(), |at| from + at + end.len()))
    };
    if text.starts_with("//") {
        return through(2, "\n");
    }
    if text.starts_with("/*") {
        return through(2, "*/");
    }
    if let Some(raw) = text.strip_prefix('r').or(text.strip_prefix("br")) {
        let hashes = &raw[..raw.find(|c| c != '#')?];
        let body = raw[hashes.len()..].strip_prefix('"')?;
        return through(text.len() - body.len(), &format!("\"{hashes}"));
    }
    let mut chars = text.char_indices();
    let (_, quote) = chars.next()?;
    let is_char = quote == '\'' && (text.starts_with("'\\") || text.chars().nth(2) == Some('\''));
    if quote != '"' && !is_char {
        return None;
    }
    while let Some((at, c)) = chars.next() {
        if c == quote {
            return Some(at + 1);
        }
        if c == '\\' {
            chars.next();
        }
    }
    None
}

#[test]
fn every_form_of_path_is_resolved() {
    let cases: &[(&str, &[&str])] = &[
        ("use crate::a::B;", &["a"]),
        ("use crate::{a, b::{C, d::E}, f as g};", &["a", "b", "f"]),
        ("fn f() { crate::a::g::<crate::b::C>(); }", &["a", "b"]),
        ("use super::Sibling;", &["top"]),
        ("use super::super::a::B;", &["a"]),
        ("use super::{super::{a, b}, Sibling};", &["a", "b", "top"]),
        ("mod tests { use super::super::Sibling; }", &["top"]),
        (
            "mod tests { fn f() {} use super::super::super::a; }",
            &["a"],
        ),
        ("mod tests {} use super::super::a;", &["a"]),
        ("use crate::*;", &["*"]),
        ("pub(crate) fn f() {} pub(super) fn g() {}", &[]),
        ("// crate::a\n/* crate::b */ use crate::c;", &["c"]),
        (r#"f("http://x \" crate::a", crate::b::C)"#, &["b"]),
        (r##"f(r#"" crate::a \"#, crate::b::C)"##, &["b"]),
        (r#"f::<'a>('"', '\'', crate::a::B)"#, &["a"]),
    ];
    for (code, expected) in cases {
        let found = top_level_names(&["top", "file"], code);
        assert_eq!(Vec::from_iter(found), *expected, "{code}");
    }
}
