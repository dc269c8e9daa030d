use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::Reason::*;
use super::*;

/// The entry is on line 3.
fn parse(entry: &str) -> Result<EnvFile, Problem> {
    let outside = Outside {
        earlier_files: &[("EARLIER".to_owned(), "first".to_owned())].into(),
        shell: &|name| {
            ["DB_HOST", "EARLIER", "USER"]
                .contains(&name)
                .then(|| "laptop".to_owned())
        },
    };
    EnvFile::parse(&format!("DB_HOST=db\nEMPTY=\n{entry}"), outside)
}

#[track_caller]
fn check(entry: &str, value: &str, warning: Option<Reason>) {
    let file = parse(entry).unwrap_or_else(|error| panic!("{entry}: {error}"));
    assert_eq!(file.variables["A"], value, "{entry}");
    let warnings = Vec::from_iter(warning.map(|reason| Problem { line: 3, reason }));
    assert_eq!(file.warnings, warnings, "{entry}");
}

#[test]
fn values_follow_the_rules_of_compose() {
    for (entry, value) in [
        ("A=Cookie shop ", "Cookie shop"),
        ("  export\tA = 2 # two", "2"),
        ("A: b=c", "b=c"),
        ("A=", ""),
        (r#"A={"a":"b"}"#, r#"{"a":"b"}"#),
        ("A=O'Brien\nB=D'Arcy", "O'Brien"),
        (r"A=a\tb", r"a\tb"),
        (r#"A="a\tb\n\"\\\$x\d""#, "a\tb\n\"\\$x\\d"),
        (r#"A=" a # b " # c"#, " a # b "),
        (r"A='$B ${C} \t \\ it\'s'", r"$B ${C} \t \\ it's"),
        ("A=\"a\r\nb\"\r\n", "a\nb"),
        ("A=$DB_HOST/${DB_HOST}x", "db/dbx"),
        ("A=\"$DB_HOST\"", "db"),
        ("A=$EARLIER", "first"),
        ("A=5$ $2b$", "5$ $2b$"),
        ("A=${NO:-1}${EMPTY:-2}${EMPTY-3}${DB_HOST:-$NO}", "12db"),
        ("A=${NO+1}${EMPTY:+2}${EMPTY+3}${DB_HOST:+4}", "34"),
        ("A=${DB_HOST:?why}${EMPTY?why}", "db"),
        ("A=${NO:-${NO:-{$DB_HOST}}}}", "{db}}"),
    ] {
        check(entry, value, None);
    }
}

#[test]
fn a_line_that_tools_read_differently_gets_a_warning() {
    for (entry, value, warning) in [
        (
            "A=$USER ${USER:-x}",
            "laptop laptop",
            FromShell("USER".to_owned()),
        ),
        ("A=pa$$word", "pa$word", DoubleDollar),
        ("A=$(date)", "$(date)", Command),
        ("A=a#b", "a#b", HashKept),
        ("A= #b", "", HashDropped),
        ("A=a\t#b", "a", HashDropped),
        (r"A=a\ b", r"a\ b", BackslashKept),
        (r#"A="it\'s""#, r"it\'s", BackslashKept),
        ("A=`a`", "`a`", OtherQuotes),
        (r#"A="C:\temp""#, "C:\temp", WindowsPath),
    ] {
        check(entry, value, Some(warning));
    }
    let warnings = parse("A='\n'\n\n# note\nA=2").unwrap().warnings;
    assert_eq!(
        warnings[0].to_string(),
        "line 7: this replaces the value of line 3"
    );
}

#[test]
fn an_error_has_the_line_and_no_part_of_a_value() {
    for (entry, reason) in [
        ("A=pa$secret", UndefinedWord),
        (r#"A="$2b$12$secret.klm""#, UndefinedWord),
        ("A=${B}\nB=1", Undefined("B".to_owned())),
        ("A=${EMPTY:?secret}", Required("EMPTY".to_owned())),
        ("A=${secret", UnsupportedForm),
        ("A=${secret:-", UnsupportedForm),
        ("A=${DB_HOST/secret/}", UnsupportedForm),
        ("A=${}", UnsupportedForm),
        (r#"A="secret\bin""#, UnsupportedEscape),
        ("A='secret\nB=1", Unclosed),
        ("A=\"secret\nB=\"1\"", AfterQuote),
        ("secret", NotAnEntry),
        ("https://secret/?a=b", NotAnEntry),
        ("my secret=", InvalidName),
        ("=secret", InvalidName),
        (&format!("A={}", "${B:-".repeat(100_000)), TooDeep),
    ] {
        let error = parse(entry).unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
        assert_eq!(error, Problem { line: 3, reason }, "{entry:.40}");
    }
}

#[test]
fn the_size_limit_applies_after_expansion() {
    let doubling = (1..40).map(|n| format!("\nA{n}=${{A{0}}}${{A{0}}}", n - 1));
    let error = parse(&format!("A0=xxxxxxxx{}", String::from_iter(doubling))).unwrap_err();
    assert_eq!((error.line, error.reason), (19, TooLarge));
}

#[test]
fn an_invalid_file_still_has_names() {
    let text = "#A=1\nexport B=$NO\nwrong\nC='";
    assert_eq!(Vec::from_iter(names(text)), ["B", "C"]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_value_survives_double_quotes(value in r#"[\\"'$#{}=nt0é \t\r\n]{0,12}"#) {
        let escaped = value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$").replace('\r', r"\r");
        check(&format!("A=\"{escaped}\""), &value, None);
    }

    #[test]
    fn an_unquoted_value_is_unchanged_or_its_line_is_named(value in r#"x[\\"'$#(=né`]{0,10}"#) {
        match parse(&format!("A={value}")) {
            Ok(file) => prop_assert!(file.variables["A"] == value || !file.warnings.is_empty()),
            Err(error) => prop_assert_eq!(error.line, 3),
        }
    }

    #[test]
    fn the_invariants_of_the_fuzz_target_hold(text in r#"(A=(A|\$|\$\{A|:-|\+|\}|'|"|\\|#| |é|\r|\n){0,8}\n){0,3}"#) {
        crate::fuzz::env_file(text.as_bytes());
    }
}
