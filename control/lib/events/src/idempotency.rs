//! The header that lets a producer repeat a publish.

use http::{HeaderMap, HeaderName};

use crate::{Refusal, RefusalKind};

/// Its value is opaque.
pub const HEADER: HeaderName = HeaderName::from_static("idempotency-key");
const BYTES_MAX: usize = 255;

/// Checks a key.
///
/// # Errors
/// If it is empty, too long or not printable ASCII.
pub fn parse(key: &str) -> Result<String, Refusal> {
    let key = key.trim_ascii();
    let is_printable = key.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    match is_printable && (1..=BYTES_MAX).contains(&key.len()) {
        true => Ok(key.to_owned()),
        false => Err(RefusalKind::Invalid.because(format!(
            "an Idempotency-Key must have 1 to {BYTES_MAX} printable ASCII characters"
        ))),
    }
}

/// The key of a request.
///
/// # Errors
/// If it has several, or an invalid one.
pub fn key(headers: &HeaderMap) -> Result<Option<String>, Refusal> {
    let mut values = headers.get_all(HEADER).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => parse(&String::from_utf8_lossy(value.as_bytes())).map(Some),
        _ => Err(RefusalKind::Invalid.because("a request may have only one Idempotency-Key")),
    }
}

/// For a key that a leader of an earlier release would ignore.
pub fn unsupported() -> Refusal {
    RefusalKind::Unavailable
        .because("Idempotency-Key cannot be used until the servers are upgraded")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_at_most_one_printable_key() {
        let read = |values: &[&str]| {
            key(&values
                .iter()
                .map(|one| (HEADER, one.parse().unwrap()))
                .collect())
        };
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&["order 42"]), Ok(Some("order 42".into())));
        for invalid in [&[""][..], &["a", "b"], &["ü"], &[&"a".repeat(256)]] {
            assert!(read(invalid).is_err(), "{invalid:?}");
        }
    }
}
