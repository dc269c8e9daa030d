//! The expected results are those of Go's `regexp` package.

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};

use super::*;

fn check(source: &str, text: &str, expect: &[&str]) {
    let compiled = Pattern::new(source).unwrap_or_else(|why| panic!("{source}: {why}"));
    assert_eq!(compiled.find_all(text, usize::MAX), expect, "{source}");
    assert_eq!(compiled.is_match(text), !expect.is_empty(), "{source}");
}

#[test]
fn perl_classes_and_word_boundaries_are_ascii() {
    check(r"\w+", "café_1", &["caf", "_1"]);
    check(r"\W", "aé", &["é"]);
    check(r"[\d]", "٣3", &["3"]);
    check(r"\s", "\u{a0}\x0b\x0c ", &["\x0c", " "]);
    check(r"[[:space:]]", "\u{a0}\x0b", &["\x0b"]);
    check(r"\bt\b", "été", &["t"]);
    check(r"(?i)\w", "é\u{212a}", &["\u{212a}"]);
    check(r"(?i)[^k]", "kK\u{212a}é", &["é"]);
}

#[test]
fn operators_are_literals_where_go_reads_them_so() {
    check(r"[\w-.]+", "a-b.c,", &["a-b.c"]);
    check(r"[a-c-e]", "d-e", &["-", "e"]);
    check(r"[+--]", ",.", &[","]);
    check(r"[a&&b~~]+", "a&b~", &["a&b~"]);
    check(r"[[a]]", "[]a]", &["[]", "a]"]);
    check(r"[]a][^]]", "]]ab", &["]a"]);
    check(
        r"{a}|a{,2}|b{01}|c{",
        "{a}a{,2}b{01}c{",
        &["{a}", "a{,2}", "b{01}", "c{"],
    );
    check(r"\<\_\>", "<_>", &["<_>"]);
    check(r"\Q.\\E+\Q(", r".\\(", &[r".\\("]);
    check(r"\101\x42\x{43}\0", "ABC\0", &["ABC\0"]);
    check(r"\x{d800}|\p{Cs}", "a\u{e000}", &[]);
}

#[test]
fn flags_apply_to_the_rest_of_their_group() {
    check("(a(?i)b|c)d", "aBd Cd CD Abd", &["aBd", "Cd"]);
    check("(?U)a+|b+?", "aabb", &["a", "a", "bb"]);
    check("(?m)^a$", "a\na", &["a", "a"]);
    check("a$", "a\n", &[]);
    check("(?s:.)(?P<n>.)(?<n>.)", "\n\nab", &["\nab"]);
}

#[test]
fn large_sets_can_be_repeated_up_to_the_limit() {
    check(r"^\w{1,63}$", "rye", &["rye"]);
    check(
        r"[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,1000}",
        "añ 漢٣!é",
        &["añ 漢٣", "é"],
    );
    check(r"(?i)\p{Greek}{2}|\P{^Lu}.{999}", "aαΩ", &["αΩ"]);
    check(r"(a{2,10}){100}|(b{1000}){0}c", "c", &["c"]);
}

#[test]
fn what_go_rejects_is_rejected() {
    for (source, expect) in [
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{2,1}", "invalid repeat count"),
        ("(b|a{11}){100}", "invalid repeat count: `{100}`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("a++", "invalid nested repetition operator"),
        ("a{2}{3}", "invalid nested repetition operator"),
        ("(|*)", "missing argument to repetition operator"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("(?x)a", "invalid or unsupported Perl syntax"),
        ("(?i-)a", "invalid or unsupported Perl syntax"),
        ("(?<!a>)", "invalid named capture"),
        (r"(a)\1", r"invalid escape sequence: `\1`"),
        (r"\u00e9", "invalid escape sequence"),
        (r"\Z", "invalid escape sequence"),
        (r"[\b]", "invalid escape sequence"),
        (r"[a-\d]", "invalid escape sequence"),
        (r"\x{110000}", "invalid escape sequence"),
        (r"\p{Alphabetic}", "invalid character class range"),
        (r"\p{Grek}", "invalid character class range"),
        (r"\p{sc=Greek}", "invalid character class range"),
        ("[[:other:]]", "invalid character class range"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[]", "missing closing ]"),
        ("(a", "missing closing )"),
        ("a)", "unexpected )"),
        ("a\\", "trailing backslash"),
    ] {
        let error = Pattern::new(source).map(|_| ()).expect_err(source);
        assert!(error.contains(expect), "{source}: {error}");
    }
}

#[test]
fn size_and_depth_are_bounded() {
    let deep = format!("{}{}", "(".repeat(20_000), ")".repeat(20_000));
    for (source, expect) in [
        (deep, "nests too deeply"),
        ("[a-z]{1000}".repeat(200), TOO_LARGE),
        (r"\pL".repeat(5_000), TOO_LARGE),
        ("a".repeat(100_000), TOO_LARGE),
    ] {
        let error = Pattern::new(&source).map(|_| ()).unwrap_err();
        assert!(error.contains(expect), "{}: {error}", &source[..20]);
    }
}

#[test]
fn random_patterns_keep_the_properties_of_the_fuzz_target() {
    let tokens = r"a K é 漢 . - , & 1 ^ $ | ( ) (?i) (?s: [ [^ ] [:alpha:] { } {2} {1,} * + ? \ \w \W \b \Q \E \p{Greek} \x{e9}";
    let tokens: Vec<&str> = tokens.split(' ').collect();
    let mut valid = 0;
    for seed in 0..1_000 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let pick = |_| tokens[random.next_u32() as usize % tokens.len()];
        let source: String = (0..1 + seed % 7).map(pick).collect();
        valid += usize::from(Pattern::new(&source).is_ok());
        crate::fuzz::patterns(format!("{source}\0aÉé k\u{212a}-漢α{{1}}\n&").as_bytes());
    }
    assert!((300..900).contains(&valid), "{valid} valid patterns");
}
