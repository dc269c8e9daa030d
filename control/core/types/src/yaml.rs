//! Bodies in YAML, in both directions.

use std::thread;

use serde_json::Value;
use serde_saphyr::{DuplicateKeyPolicy, Error};

/// How much aliases may add to a document, in its parser's events. A manifest repeats some labels; a bomb of 200 bytes is
/// refused before it takes a second.
const REPEATED_MAX: usize = 50_000;

/// How deep a document may be: as deep as JSON.
const DEPTH_MAX: usize = 127;

/// What reading and writing may take of a stack. A level takes 35 KiB where nothing is optimised, so a document of 62 levels
/// would end a process whose threads have the usual 2 MiB.
const STACK_BYTES: usize = 16 << 20;

/// Turns one YAML document into JSON. What aliases make of it, its depth and its size are bounded.
///
/// # Errors
/// A sentence with the place where it breaks.
pub fn to_json(yaml: &[u8]) -> Result<Vec<u8>, String> {
    match read(yaml)? {
        (json, None) => Ok(json),
        (_, Some(twice)) => Err(format!("the YAML cannot be read: {twice}")),
    }
}

/// The same for one that may say things twice: the last time counts, and what was said again is told.
///
/// # Errors
/// As [`to_json`], but for that.
pub fn read(yaml: &[u8]) -> Result<(Vec<u8>, Option<String>), String> {
    with_room(|| read_here(yaml))
}

fn read_here(yaml: &[u8]) -> Result<(Vec<u8>, Option<String>), String> {
    let text = std::str::from_utf8(yaml).map_err(|e| format!("the YAML is not UTF-8: {e}"))?;
    let (value, twice) = match parse(text, DuplicateKeyPolicy::Error) {
        Ok(value) => (Ok(value), None),
        Err(error) => match twice(&error) {
            Some(twice) => (parse(text, DuplicateKeyPolicy::LastWins), Some(twice)),
            None => (Err(error), None),
        },
    };
    let value = value.map_err(|e| format!("the YAML cannot be read: {e}"))?;
    let json = serde_json::to_vec(&value).map_err(|e| format!("the YAML is not JSON: {e}"))?;
    Ok((json, twice))
}

/// Turns JSON into YAML.
///
/// # Errors
/// If it is no JSON.
pub fn from_json(json: &[u8]) -> Result<String, String> {
    with_room(|| {
        let value: Value = serde_json::from_slice(json).map_err(|e| e.to_string())?;
        serde_saphyr::to_string(&value).map_err(|e| e.to_string())
    })
}

/// Does the work on a stack of [`STACK_BYTES`].
fn with_room<T: Send>(work: impl FnOnce() -> Result<T, String> + Send) -> Result<T, String> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(STACK_BYTES);
        let worker = thread
            .spawn_scoped(scope, work)
            .map_err(|e| format!("no thread for YAML: {e}"))?;
        worker
            .join()
            .unwrap_or_else(|_| Err("the thread for YAML panicked".to_owned()))
    })
}

fn parse(text: &str, duplicate_keys: DuplicateKeyPolicy) -> Result<Value, Box<Error>> {
    let options = serde_saphyr::options! {
        duplicate_keys: duplicate_keys,
        budget: serde_saphyr::budget! { max_depth: DEPTH_MAX },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: REPEATED_MAX },
    };
    serde_saphyr::from_str_with_options(text, options).map_err(Box::new)
}

/// In the words of the library that Kubernetes uses.
fn twice(error: &Error) -> Option<String> {
    let Error::DuplicateMappingKey { key, location } = error.without_snippet() else {
        return None;
    };
    let key = key.as_deref().unwrap_or_default();
    Some(format!(
        "line {}: key {key:?} already set in map",
        location.line()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let json = serde_json::json!({ "yes": text, "1": text, "null": text, "a.b/c-d": text, "list": [text, { "a": text }, [], {}, null, 1, 1.5, false] });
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
        let json =
            |levels: usize| format!("{}null{}", "{\"a\":".repeat(levels), "}".repeat(levels));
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
    fn what_is_said_twice_is_told_and_counts_as_it_was_said_last() {
        let check = |yaml: &str, json: &str, twice: Option<&str>| {
            let got = read(yaml.as_bytes()).unwrap();
            assert_eq!((&*got.0, got.1.as_deref()), (json.as_bytes(), twice));
            assert_eq!(to_json(yaml.as_bytes()).is_ok(), twice.is_none());
        };
        check("a: 1\nb: x", r#"{"a":1,"b":"x"}"#, None);
        let twice = Some("line 4: key \"b\" already set in map");
        check("\na:\n  b: 1\n  b: 2", r#"{"a":{"b":2}}"#, twice);
    }
}
