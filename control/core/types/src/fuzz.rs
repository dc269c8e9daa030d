//! Fuzz targets: bodies in JSON and YAML, patches, continue tokens. `control/fuzz` has a binary for each; see docs/internals/fuzzing.md. Not part
//! of the public interface.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is what is looked for")]

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fuzz_support::{Choices, Target};
use serde_json::Value;

use crate::paging::Continue;
use crate::patch::{json_patch, merge_patch, strategic_merge};
use crate::schema::{TypeId, types};
use crate::{decode, manifest, text, yaml};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[
    ("continue_token", continue_token),
    ("json_body", json_body),
    ("manifest_file", manifest_file),
    ("patches", patches),
    ("text_file", text_file),
    ("yaml_body", yaml_body),
];

/// Decodes arbitrary text, and bytes encoded like tokens. A valid token must stay in its namespace
/// and survive a round trip.
///
/// # Panics
/// If it does not.
pub fn continue_token(data: &[u8]) {
    let (namespace, data) = data.split_at(data.len().min(2));
    let within = String::from_utf8_lossy(namespace);
    let encoded = URL_SAFE_NO_PAD.encode(data);
    for text in [&*String::from_utf8_lossy(data), &*encoded] {
        let Some(token) = Continue::decode(text, &within) else {
            continue;
        };
        assert!(token.start.starts_with(&*within) && token.revision() != Some(0));
        let again = Continue::encode(token.revision(), &token.start);
        assert_eq!(Continue::decode(&again, &within), Some(token));
    }
}

/// The type of a kind, by two bytes.
fn kind(choices: &mut Choices<'_>) -> TypeId {
    let number = usize::from(choices.byte()) | usize::from(choices.byte()) << 8;
    let all = types().kinds().count();
    types().kinds().nth(number % all).unwrap().3
}

/// Decodes a body of any kind. Decoding may drop only values that equal absence, and must be
/// idempotent.
///
/// # Panics
/// If it is not.
pub fn json_body(data: &[u8]) {
    let mut choices = Choices::new(data);
    let of = kind(&mut choices);
    let body = choices.rest();
    let Ok((once, _)) = decode::decode::<Value>(body, Some(of)) else {
        return;
    };
    let text = serde_json::to_vec(&once).unwrap();
    let (twice, findings) = decode::decode::<Value>(&text, Some(of)).unwrap();
    assert_eq!(once, twice);
    let duplicate = findings.iter().find(|f| f.starts_with("duplicate"));
    assert_eq!(duplicate, None, "an encoder writes no key twice");
    // Through a type of its own, an error has a path in the body.
    if let Err(why) = decode::decode::<Vec<Vec<u8>>>(&text, None) {
        assert!(!why.is_empty());
    }
}

/// A body in YAML becomes JSON that can be read again.
///
/// # Panics
/// Where it does not.
pub fn yaml_body(data: &[u8]) {
    if let Ok((json, _)) = yaml::read(data) {
        let read: Value = serde_json::from_slice(&json)
            .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&json)));
        // What is JSON is YAML too.
        let again = yaml::to_json(&json);
        if let Ok(again) = again {
            assert_eq!(serde_json::from_slice::<Value>(&again).unwrap(), read);
        }
    }
}

/// The documents of a file are valid JSON, and the file has the same documents in UTF-16.
///
/// # Panics
/// If not.
pub fn manifest_file(data: &[u8]) {
    let read = manifest::read(data);
    for document in read.iter().flat_map(|file| &file.documents) {
        serde_json::from_str::<Value>(&document.value.to_string()).unwrap();
    }
    if let Ok(text) = std::str::from_utf8(data) {
        let units = std::iter::once(0xfeff).chain(text.encode_utf16());
        let utf16: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
        assert_eq!(manifest::read(&utf16), read);
    }
}

/// A text decodes alike in each encoding, and alike with LF and CRLF.
///
/// # Panics
/// If not.
pub fn text_file(data: &[u8]) {
    let decoded = text::decode(data);
    let Ok(plain) = std::str::from_utf8(data) else {
        return;
    };
    let marked = format!("\u{feff}{plain}");
    assert_eq!(text::decode(marked.as_bytes()), decoded);
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(unit).collect();
        assert_eq!(text::decode(&utf16), decoded);
    }
    if !plain.contains('\r') {
        let crlf = plain.replace('\n', "\r\n");
        assert_eq!(text::decode(crlf.as_bytes()), decoded);
    }
}

/// Applies a patch of each type. The result must be storable and readable, and contain no
/// directives; a merge patch must be idempotent.
///
/// # Panics
/// If not.
pub fn patches(data: &[u8]) {
    let mut choices = Choices::new(data);
    let of = kind(&mut choices);
    let Ok(original @ Value::Object(_)) = serde_json::from_slice::<Value>(choices.bytes()) else {
        return;
    };
    let patch = choices.rest();
    let readable = |value: &Value| {
        let text = serde_json::to_vec(value).unwrap();
        assert_eq!(&serde_json::from_slice::<Value>(&text).unwrap(), value);
    };
    if let Ok(patched) = json_patch(&original, patch) {
        readable(&patched);
    }
    if let Ok(patched) = merge_patch(original.clone(), patch) {
        readable(&patched);
        assert_eq!(merge_patch(patched.clone(), patch).unwrap(), patched);
    }
    let had = original.to_string().contains("\"$");
    if let Ok(patched) = strategic_merge(original, patch, of) {
        readable(&patched);
        let left = ["\"$patch\":", "\"$retainKeys\":"];
        let text = patched.to_string();
        assert!(had || !left.iter().any(|d| text.contains(d)), "{text}");
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use fuzz_support::{Seed, replay};

    use super::*;

    fn seeds() -> Vec<Seed> {
        let of = |group: &str, version: &str, name: &str| {
            let wanted = types().lookup_gvk(group, version, name).unwrap();
            let at = types().kinds().position(|(.., of)| of == wanted).unwrap();
            (at as u16).to_le_bytes()
        };
        let pod = of("", "v1", "Pod");
        let body = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","labels":{}},"spec":{"containers":[{"name":"x","ports":[{"containerPort":80}]}],"nodeSelector":{},"tolerations":[]}}"#;
        let mut seeds = vec![
            ("json_body", [&pod, body.as_bytes()].concat()),
            (
                "json_body",
                [&pod[..], br#"{"spek":1,"spek":[null]}"#].concat(),
            ),
        ];
        for text in [
            "kind: Pod\nmetadata: {name: a, labels: &l {b: 'c'}}\nspec:\n  x: *l\n  y: [1, 2.5, ~, yes]\n",
            "a: &a [x, x]\nb: &b [*a, *a]\nc: [*b, *b]\n",
            "- |\n  text\n- >-\n  more\n- \"\\u00e9\"\n",
            "a: &a {0644: !!binary aGk=}\nb: {<<: [*a], b: 1, b: 0x1F}\n---\nc: 1_0.5",
            "{\"a\": 1.0}\n{\"b\": [null]}",
        ] {
            seeds.push(("manifest_file", text.as_bytes().to_vec()));
            seeds.push(("text_file", text.as_bytes().to_vec()));
            seeds.push(("yaml_body", text.as_bytes().to_vec()));
        }
        for patch in [
            r#"[{"op":"add","path":"/spec/containers/-","value":{"name":"y"}},{"op":"move","from":"/spec/nodeSelector","path":"/a"},{"op":"test","path":"/kind","value":"Pod"}]"#,
            r#"{"metadata":{"labels":{"a":"b"},"name":null},"spec":null}"#,
            r#"{"spec":{"$setElementOrder/containers":[{"name":"y"},{"name":"x"}],"containers":[{"name":"x","$patch":"delete"},{"name":"y","image":"z"}],"$retainKeys":["containers"]}}"#,
        ] {
            let original = Choices::written(body.as_bytes());
            seeds.push(("patches", [&pod, &original[..], patch.as_bytes()].concat()));
        }
        for token in [
            r#"a/{"v":"meta.k8s.io/v1","rv":7,"start":"a/b"}"#,
            r#"{"v":"meta.k8s.io/v1","rv":-1,"start":""}"#,
        ] {
            seeds.push(("continue_token", token.as_bytes().to_vec()));
        }
        seeds
    }

    #[test]
    fn the_corpus_finds_nothing() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        replay(&corpus, TARGETS, &seeds());
    }
}
