//! The character sets that Go's syntax names, and case folding.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// The code points from `from` to `to`, without surrogates, which no text contains.
pub(super) fn range(from: u32, to: u32) -> ClassUnicode {
    let from = char::from_u32(from).unwrap_or('\u{e000}');
    let to = char::from_u32(to).unwrap_or('\u{d7ff}');
    ClassUnicode::new((from <= to).then(|| ClassUnicodeRange::new(from, to)))
}

/// `\d`, `\s` or `\w`, by its letter in either case.
pub(super) fn perl(letter: char) -> Option<ClassUnicode> {
    match letter.to_ascii_lowercase() {
        'd' => posix("digit"),
        // Unlike `[:space:]`, without the vertical tab.
        's' => Some(from_pairs("\t\n\x0c\r  ")),
        'w' => posix("word"),
        _ => None,
    }
}

/// `[:name:]`
pub(super) fn posix(name: &str) -> Option<ClassUnicode> {
    Some(from_pairs(match name {
        "alnum" => "09AZaz",
        "alpha" => "AZaz",
        "ascii" => "\0\x7f",
        "blank" => "\t\t  ",
        "cntrl" => "\0\x1f\x7f\x7f",
        "digit" => "09",
        "graph" => "!~",
        "lower" => "az",
        "print" => " ~",
        "punct" => "!/:@[`{~",
        "space" => "\t\r  ",
        "upper" => "AZ",
        "word" => "09AZ__az",
        "xdigit" => "09AFaf",
        _ => return None,
    }))
}

/// The ranges whose first and last characters are listed.
fn from_pairs(bounds: &str) -> ClassUnicode {
    let pairs = bounds.chars().zip(bounds.chars().skip(1)).step_by(2);
    ClassUnicode::new(pairs.map(|(from, to)| ClassUnicodeRange::new(from, to)))
}

/// `\p{name}`: a general category or a script. Case, spaces, hyphens and underscores are ignored.
pub(super) fn unicode(name: &str) -> Option<ClassUnicode> {
    /// Other names of four letters are ISO 15924 codes, which only the `regex` crate accepts.
    const SHORT_SCRIPTS: &[&str] = &[
        "ahom", "cham", "kawi", "lisu", "miao", "modi", "newa", "thai", "toto",
    ];
    let name = name.replace([' ', '-', '_'], "").to_ascii_lowercase();
    if !name.bytes().all(|b| b.is_ascii_alphabetic()) || name.starts_with("is") {
        return None;
    }
    if matches!(name.as_str(), "cs" | "surrogate") {
        return Some(ClassUnicode::empty());
    }
    let may_be_script = name.len() != 4 || SHORT_SCRIPTS.contains(&name.as_str());
    property(&format!("gc={name}"))
        .or_else(|| property(&format!("sc={name}")).filter(|_| may_be_script))
}

fn property(query: &str) -> Option<ClassUnicode> {
    let parsed = regex_syntax::parse(&format!(r"\p{{{query}}}")).ok()?;
    match parsed.into_kind() {
        HirKind::Class(Class::Unicode(set)) => Some(set),
        // A category of one character.
        HirKind::Literal(bytes) => {
            let c = std::str::from_utf8(&bytes.0).ok()?.chars().next()?;
            Some(range(c.into(), c.into()))
        }
        _ => None,
    }
}

/// Adds the other cases of each character, and returns the number of steps that this took.
pub(super) fn fold(set: &mut ClassUnicode) -> usize {
    static CASED: LazyLock<ClassUnicode> =
        LazyLock::new(|| property("Changes_When_Casemapped").unwrap_or_else(ClassUnicode::empty));
    // Folding visits every character of a set, so those without case are left out.
    let mut cased = set.clone();
    cased.intersect(&CASED);
    let steps = cased.iter().map(ClassUnicodeRange::len).sum();
    cased.case_fold_simple();
    set.union(&cased);
    steps
}
