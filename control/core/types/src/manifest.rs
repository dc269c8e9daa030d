//! Manifest files, as `kubectl apply -f` reads them: YAML documents or concatenated JSON objects, in UTF-8 or UTF-16.

use std::borrow::Cow;

use serde_json::Value;

use crate::yaml::{self, Document};

/// The content of a file.
#[derive(Debug, PartialEq)]
pub struct Manifest {
    /// In order, including empty ones.
    pub documents: Vec<Document>,
    /// The first line that is not valid UTF-8. As in kubectl, such bytes become U+FFFD.
    pub invalid_line: Option<usize>,
}

/// Why a file cannot be read.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("document {document} is not valid {format}: {cause}")]
pub struct ManifestError {
    /// Counts from 1.
    document: usize,
    format: &'static str,
    cause: String,
}

/// Splits a file into its documents.
///
/// # Errors
/// At the first document that cannot be parsed.
pub fn read(bytes: &[u8]) -> Result<Manifest, ManifestError> {
    let (text, invalid_line) = match crate::text::utf16(bytes) {
        Some(text) => (
            Cow::Owned(text.map_err(|why| not_yaml(1, why.to_string()))?),
            None,
        ),
        None => {
            let invalid_line = std::str::from_utf8(bytes).err().map(|error| {
                let valid = &bytes[..error.valid_up_to()];
                valid.split(|byte| *byte == b'\n').count()
            });
            (String::from_utf8_lossy(bytes), invalid_line)
        }
    };
    let text = normalize(&text);
    let documents = match json_stream(&text) {
        Ok(documents) => documents,
        // Flow-style YAML starts like JSON, and YAML documents may follow a JSON object.
        Err(json) => yaml_stream(&text).map_err(|yaml| match json {
            Some(json) if json.document > 1 && !text.contains("\n---") => json,
            _ => yaml,
        })?,
    };
    Ok(Manifest {
        documents,
        invalid_line,
    })
}

/// Reproduces the effects of kubectl's line-based splitting: the last line has a line break, each of several concatenated
/// files may have a byte order mark, and a comment may touch a separator.
fn normalize(text: &str) -> String {
    let mut normalized = String::with_capacity(text.len() + 1);
    for line in text.lines() {
        let line = line.trim_start_matches('\u{feff}');
        normalized.push_str(if line.starts_with("---#") {
            "---"
        } else {
            line
        });
        normalized.push('\n');
    }
    normalized
}

/// The error is `None` if the text does not start like a JSON object.
fn json_stream(text: &str) -> Result<Vec<Document>, Option<ManifestError>> {
    if !text.trim_start().starts_with('{') {
        return Err(None);
    }
    let values = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    let documents = values.zip(1..).map(|(value, document)| {
        let mut value = value.map_err(|error| ManifestError {
            document,
            format: "JSON",
            cause: error.to_string(),
        })?;
        drop_zero_fractions(&mut value);
        let duplicates = Vec::new();
        Ok(Document { value, duplicates })
    });
    documents.collect()
}

/// kubectl encodes each object again, which turns `80.0` into `80`.
fn drop_zero_fractions(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().and_then(yaml::json_number) {
                *number = whole;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(drop_zero_fractions),
        Value::Object(map) => map.values_mut().for_each(drop_zero_fractions),
        _ => {}
    }
}

fn yaml_stream(text: &str) -> Result<Vec<Document>, ManifestError> {
    match yaml::documents(text, usize::MAX) {
        (documents, Ok(())) => Ok(documents),
        (documents, Err(why)) => Err(not_yaml(documents.len() + 1, why)),
    }
}

fn not_yaml(document: usize, cause: String) -> ManifestError {
    ManifestError {
        document,
        format: "YAML",
        cause,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn values(bytes: &[u8]) -> Value {
        let documents = read(bytes).unwrap().documents.into_iter();
        documents.map(|document| document.value).collect()
    }

    #[test]
    fn streams_are_split_as_kubectl_splits_them() {
        let two = json!([{"a": 1}, {"b": 2}]);
        for text in [
            "a: 1\n---\nb: 2",
            "---\r\na: 1\r\n--- # second\r\nb: 2\r\n...\r\n",
            "a: 1\n---#second\nb: 2",
            "\u{feff}a: 1\n---\n\u{feff}b: 2",
            "\u{feff} {\"a\": 1.0}{\"b\":\n\t2}",
            "{\"a\": 1}\n---\nb: 2",
            "{\"a\": 1}\n---\n{\"b\": 2}",
            "{a: 1}\n---\n{b: 2}",
        ] {
            assert_eq!(values(text.as_bytes()), two, "{text:?}");
        }
        assert_eq!(values(b"a: |\n  x"), json!([{"a": "x\n"}]));
        assert_eq!(values(b"# nothing"), json!([]));
    }

    #[test]
    fn invalid_utf_8_is_replaced_and_reported() {
        let latin1 = b"a: 1\nb: caf\xe9";
        assert_eq!(values(latin1), json!([{"a": 1, "b": "caf\u{fffd}"}]));
        assert_eq!(read(latin1).unwrap().invalid_line, Some(2));
    }

    #[test]
    fn an_error_names_the_document_and_the_line() {
        for (text, expect) in [
            ("a: 1\n---\nb: c: d", "document 2 is not valid YAML: line 3"),
            (
                "a: &x 1\n---\nb: *x",
                "document 2 is not valid YAML: line 3",
            ),
            (
                "{\"a\": 1}\n{\"b\" 2}",
                "document 2 is not valid JSON: expected `:` at line 2",
            ),
            ("a\nb: 1", "document 1 is not valid YAML: line 2"),
            ("a\0:\0", "document 1 is not valid YAML: line 1: control"),
        ] {
            let error = read(text.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(expect), "{text:?}: {error}");
        }
    }
}
