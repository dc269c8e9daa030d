use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};
use serde_json::json;

use super::*;
use crate::manifest;

#[test]
fn what_is_written_is_read_as_it_was() {
    let long = "a word or two ".repeat(20);
    let texts = [
        "",
        " ",
        "a",
        "yes",
        "no",
        "null",
        "~",
        "1",
        "1e3",
        "0x1",
        "1.0",
        "true",
        "- a",
        "a: b",
        "#",
        "a #b",
        "'",
        "\"",
        "{a}",
        "[a]",
        "*a",
        "&a",
        "!a",
        "%a",
        "@a",
        "`a",
        "|",
        ">",
        "?",
        "a\nb",
        "a\nb\n",
        "a\n\n",
        "\na",
        " a",
        "a ",
        "a\tb",
        "\u{7f}",
        "ä",
        "2024-01-01T00:00:00Z",
        "12:30",
        "=",
        "<<",
        "\\",
        "a\r\nb",
        "  a\n b\n",
        &long,
    ];
    for text in texts {
        let json = json!({ "yes": text, "1": text, "null": text, "a.b/c-d": text, "list": [text, { "a": text }, [], {}, null, 1, 1.5, false] });
        let yaml = from_json(json.to_string().as_bytes()).unwrap();
        let back = to_json(yaml.as_bytes()).unwrap_or_else(|e| panic!("{text:?}: {e}\n{yaml}"));
        let back: Value = serde_json::from_slice(&back).unwrap();
        assert_eq!(back, json, "{yaml}");
    }
}

#[test]
fn a_document_may_be_as_deep_as_json_and_no_deeper() {
    let block = |levels: usize| {
        let mut text = String::new();
        for level in 0..levels {
            text.push_str(&" ".repeat(level));
            text.push_str("a:\n");
        }
        text
    };
    let json = |levels: usize| format!("{}null{}", "{\"a\":".repeat(levels), "}".repeat(levels));
    let deepest = json(DEPTH_MAX);
    let read = to_json(block(DEPTH_MAX).as_bytes()).unwrap();
    assert_eq!(read, deepest.as_bytes());
    let written = from_json(deepest.as_bytes()).unwrap();
    assert_eq!(to_json(written.as_bytes()).unwrap(), deepest.as_bytes());
    for levels in [DEPTH_MAX + 1, 1_500] {
        to_json(block(levels).as_bytes()).unwrap_err();
        to_json("- ".repeat(levels).as_bytes()).unwrap_err();
    }
}

#[test]
fn duplicate_keys_and_further_documents_are_reported() {
    let check = |yaml: &str, json: &str, twice: Option<&str>| {
        let got = read(yaml.as_bytes()).unwrap();
        assert_eq!((&*got.0, got.1.as_deref()), (json.as_bytes(), twice));
        assert_eq!(to_json(yaml.as_bytes()).is_ok(), twice.is_none());
    };
    check("<<: {a: 1}\na: 2\n---\n", r#"{"a":2}"#, None);
    let more = Some("only the first YAML document of a request is read");
    check("a: 1\n---\nb: 2", r#"{"a":1}"#, more);
    check("a: 1\n---\n[", r#"{"a":1}"#, more);
    check("a: 1\nb: x", r#"{"a":1,"b":"x"}"#, None);
    let twice = Some("line 4: key \"b\" already set in map");
    check("\na:\n  b: 1\n  b: 2", r#"{"a":{"b":2}}"#, twice);
}

fn value_of(yaml: &[u8]) -> Result<Value, String> {
    Ok(serde_json::from_slice(&read(yaml)?.0).unwrap())
}

#[test]
fn values_are_those_that_kube_apiserver_reads() {
    let cases = include_str!("cases.txt").lines();
    let mut wrong = Vec::new();
    for case in cases.filter(|line| !line.starts_with('#')) {
        let (yaml, expect) = case.split_once(" => ").unwrap();
        let yaml: String = serde_json::from_str(yaml).unwrap();
        let got = value_of(format!("spec: {yaml}").as_bytes());
        let got = got.map(|mut document| document["spec"].take());
        if got.as_ref().ok() != serde_json::from_str::<Value>(expect).ok().as_ref() {
            wrong.push(format!("{case}, but got {got:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn aliases_cannot_exhaust_memory_or_the_stack() {
    let mut laughs = "a0: &a0 [x, x]\n".to_owned();
    let mut chain = "a0: &a0 []\n".to_owned();
    for n in 1..200 {
        laughs += &format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1);
        chain += &format!("a{n}: &a{n} [*a{}]\n", n - 1);
    }
    let long = format!("a: &a {}\nb: [{}]", "x".repeat(1 << 20), "*a,".repeat(40));
    for (yaml, expect) in [(laughs, "expand"), (long, "expand"), (chain, "deeper")] {
        let error = value_of(yaml.as_bytes()).unwrap_err();
        assert!(error.contains(expect), "{error}");
    }
}

fn runner() -> TestRunner {
    TestRunner::new(ProptestConfig {
        cases: 1_000,
        rng_seed: RngSeed::Fixed(19),
        failure_persistence: None,
        ..ProptestConfig::default()
    })
}

/// Objects whose strings resemble numbers, booleans and YAML's syntax.
fn objects() -> impl Strategy<Value = Value> {
    let text = || {
        prop_oneof![
            "[-+]?[0.1][0189_.eExXoObB+-]{0,4}",
            "(?i)y|n|yes|no|on|off|null|true|\\.inf|\\.nan|~|<<",
            "[a :#'\"\n\t|>&*!é😀\\-\\[{]{0,6}",
        ]
    };
    let leaf = prop_oneof![
        4 => text().prop_map(Value::from),
        1 => any::<Option<bool>>().prop_map(Value::from),
        1 => any::<i64>().prop_map(Value::from),
    ];
    let object = move |values| {
        prop::collection::vec((text(), values), 0..4).prop_map(Value::from_iter::<Vec<_>>)
    };
    object(
        leaf.prop_recursive(3, 16, 4, move |inner| {
            let list = prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from);
            prop_oneof![list, object(inner)]
        })
        .boxed(),
    )
}

#[test]
fn an_object_survives_every_format_and_encoding() {
    let property = |object: Value| {
        let json = serde_json::to_string_pretty(&object).unwrap();
        let yaml = from_json(json.as_bytes()).unwrap();
        for (text, separator) in [(json, ""), (yaml, "---\n")] {
            let encodings = |text: &str| {
                let marked = format!("\u{feff}{text}");
                let units = || marked.encode_utf16();
                [
                    text.as_bytes().to_vec(),
                    marked.replace('\n', "\r\n").into_bytes(),
                    units().flat_map(u16::to_le_bytes).collect(),
                    units().flat_map(u16::to_be_bytes).collect(),
                ]
            };
            for bytes in encodings(&text) {
                prop_assert_eq!(value_of(&bytes), Ok(object.clone()), "{}", text);
            }
            for bytes in encodings(&format!("{text}{separator}{text}")) {
                let documents = manifest::read(&bytes).unwrap().documents.into_iter();
                let values: Vec<_> = documents.map(|document| document.value).collect();
                prop_assert_eq!(values, [object.clone(), object.clone()], "{}", text);
            }
        }
        Ok(())
    };
    runner().run(&objects(), property).unwrap();
}

#[test]
fn an_integer_is_read_in_every_base() {
    let property = |number: i64| {
        let (sign, n) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
        let yaml = format!("[{number}, {sign}0{n:o}, {sign}{n:#o}, {sign}0x_{n:X}, {sign}{n:#b}]");
        prop_assert_eq!(value_of(yaml.as_bytes()), Ok(json!(vec![number; 5])));
        Ok(())
    };
    runner().run(&any::<i64>(), property).unwrap();
}

#[test]
fn arbitrary_syntax_satisfies_the_fuzz_targets() {
    let tokens =
        "(a|1|: |- |\n|  |\\[|\\]|\\{|\\}|, |&a |\\*a |<<|!!int |\\? |\\||\"|---\n|#){0,24}";
    let property = |text: String| {
        crate::fuzz::yaml_body(text.as_bytes());
        crate::fuzz::manifest_file(text.as_bytes());
        Ok(())
    };
    runner().run(&tokens, property).unwrap();
}
