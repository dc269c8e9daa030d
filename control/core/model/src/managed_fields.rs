//! Splits `metadata.managedFields` from a stored object without parsing it.
//!
//! The field is often larger than the rest of the object, and few readers need it. It is therefore stored as the first
//! field of the metadata, where it can be skipped cheaply. Typed objects in the API server never carry it.

use std::borrow::Cow;

const NEEDLE: &[u8] = b"\"managedFields\":";

/// A stored object in two parts.
#[derive(Debug)]
pub struct Parts<'a> {
    /// The object without managed fields.
    pub lean: Cow<'a, [u8]>,
    /// The JSON of `metadata.managedFields`, if it has any.
    pub owners: Option<&'a [u8]>,
}

/// Separates the managed fields from an object that [`join`] made.
pub fn split(value: &[u8]) -> Parts<'_> {
    let at = metadata_start(value).unwrap_or(value.len());
    split_at(value, at)
}

/// The same, where it is known where the metadata's first field begins.
pub fn split_at(value: &[u8], at: usize) -> Parts<'_> {
    let Some((owners, rest)) = owners_at(value, at) else {
        return Parts {
            lean: Cow::Borrowed(value),
            owners: None,
        };
    };
    let mut lean = Vec::with_capacity(at + rest.len());
    lean.extend_from_slice(&value[..at]);
    lean.extend_from_slice(rest);
    Parts {
        lean: Cow::Owned(lean),
        owners: Some(owners),
    }
}

/// The managed fields of an object whose metadata's first field begins at `at`, and the bytes after
/// them; `None` if it has none.
pub fn owners_at(value: &[u8], at: usize) -> Option<(&[u8], &[u8])> {
    let tail = value.get(at..)?.strip_prefix(NEEDLE)?;
    let (owners, rest) = tail.split_at(value_length(tail)?);
    Some((owners, rest.strip_prefix(b",").unwrap_or(rest)))
}

/// Inserts managed fields into an object that has none. Objects without metadata are unchanged.
pub fn join(lean: Vec<u8>, owners: Option<&[u8]>) -> Vec<u8> {
    let (Some(owners), Some(at)) = (owners, metadata_start(&lean)) else {
        return lean;
    };
    let mut value = Vec::with_capacity(lean.len() + NEEDLE.len() + owners.len() + 1);
    value.extend_from_slice(&lean[..at]);
    value.extend_from_slice(NEEDLE);
    value.extend_from_slice(owners);
    if lean.get(at) != Some(&b'}') {
        value.push(b',');
    }
    value.extend_from_slice(&lean[at..]);
    value
}

/// How long the JSON list or object is that `text` begins with.
pub fn value_length(text: &[u8]) -> Option<usize> {
    let mut depth = 0usize;
    let mut at = 0;
    while at < text.len() {
        match text[at] {
            b'"' => {
                at += 1;
                while *text.get(at)? != b'"' {
                    at += if text[at] == b'\\' { 2 } else { 1 };
                }
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => {
                depth = depth.checked_sub(1)?;
                if depth == 0 {
                    return Some(at + 1);
                }
            }
            _ if depth == 0 => return None,
            _ => {}
        }
        at += 1;
    }
    None
}

/// The offset just behind the `{` of the top-level `metadata`. The input is JSON
/// that this server wrote: without white space, `metadata` an object.
pub fn metadata_start(json: &[u8]) -> Option<usize> {
    const NEEDLE: &[u8] = b"\"metadata\":{";
    let mut depth = 0usize;
    let mut at = 0usize;
    while at < json.len() {
        match json[at] {
            b'"' => {
                if depth == 1 && json[at..].starts_with(NEEDLE) {
                    return Some(at + NEEDLE.len());
                }
                at += 1;
                while at < json.len() && json[at] != b'"' {
                    at += if json[at] == b'\\' { 2 } else { 1 };
                }
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        at += 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(lean: &str, owners: &str, expect: &str) {
        let value = join(lean.as_bytes().to_vec(), Some(owners.as_bytes()));
        assert_eq!(String::from_utf8_lossy(&value), expect);
        let parts = split(&value);
        assert_eq!(String::from_utf8_lossy(&parts.lean), lean);
        assert_eq!(
            parts.owners.map(String::from_utf8_lossy),
            Some(owners.into())
        );
    }

    #[test]
    fn owners_are_put_in_and_taken_out() {
        check(
            r#"{"kind":"A","metadata":{"name":"a"},"spec":{}}"#,
            r#"[{"manager":"a]\"}","fieldsV1":{"k:{\"a\":\"]\"}":{}}}]"#,
            r#"{"kind":"A","metadata":{"managedFields":[{"manager":"a]\"}","fieldsV1":{"k:{\"a\":\"]\"}":{}}}],"name":"a"},"spec":{}}"#,
        );
        check(
            r#"{"metadata":{}}"#,
            "[{}]",
            r#"{"metadata":{"managedFields":[{}]}}"#,
        );
        check(
            r#"{"data":{"metadata":{"managedFields":[]}},"metadata":{"name":"a"}}"#,
            "[]",
            r#"{"data":{"metadata":{"managedFields":[]}},"metadata":{"managedFields":[],"name":"a"}}"#,
        );
    }

    #[test]
    fn an_object_without_owners_is_what_it_is() {
        for text in [
            r#"{"metadata":{"name":"a"}}"#,
            r#"{"metadata":{"name":"a","managedFields":[]}}"#,
            r#"{"spec":{"managedFields":[]}}"#,
            r#"{"metadata":{"managedFields":["#,
            r#"{"metadata":{"managedFields":7}}"#,
            "",
        ] {
            let parts = split(text.as_bytes());
            assert_eq!((&*parts.lean, parts.owners), (text.as_bytes(), None));
        }
    }
}
