//! YAML, in both directions. It is read as `sigs.k8s.io/yaml` reads it, which differs from YAML 1.2: `0644` is octal and
//! `yes` is true.

mod reader;
mod scalar;
mod stream;
#[cfg(test)]
mod tests;

use std::thread;

use serde_json::Value;

pub use reader::Document;
pub(crate) use scalar::json_number;
pub(crate) use stream::documents;

/// How deep a document may be: as deep as JSON.
const DEPTH_MAX: usize = 127;

/// The stack for writing. A level takes 35 KiB in a debug build, so 62 levels would overflow the usual 2 MiB.
const STACK_BYTES: usize = 16 << 20;

/// Converts one YAML document to JSON, strictly.
///
/// # Errors
/// As [`read`], and for what that only reports.
pub fn to_json(yaml: &[u8]) -> Result<Vec<u8>, String> {
    match read(yaml)? {
        (json, None) => Ok(json),
        (_, Some(findings)) => Err(unreadable(findings)),
    }
}

/// Converts the first YAML document to JSON, and reports duplicate keys and further documents.
///
/// # Errors
/// A message with the line, for invalid YAML and for excessive nesting or aliases.
pub fn read(yaml: &[u8]) -> Result<(Vec<u8>, Option<String>), String> {
    let converted = crate::text::utf16(yaml).transpose();
    let converted = converted.map_err(|why| unreadable(why.to_string()))?;
    let text = match &converted {
        Some(text) => text,
        None => std::str::from_utf8(yaml).map_err(|e| format!("the YAML is not UTF-8: {e}"))?,
    };
    let (documents, end) = documents(text.trim_start_matches('\u{feff}'), 2);
    let mut documents = documents.into_iter();
    let (value, mut findings) = match (documents.next(), &end) {
        (Some(document), _) => (document.value, document.duplicates),
        (None, Ok(())) => (Value::Null, Vec::new()),
        (None, Err(why)) => return Err(unreadable(why.clone())),
    };
    if end.is_err() || documents.any(|document| !document.value.is_null()) {
        findings.push("only the first YAML document of a request is read".to_owned());
    }
    let findings = (!findings.is_empty()).then(|| findings.join(", "));
    Ok((value.to_string().into_bytes(), findings))
}

fn unreadable(why: String) -> String {
    format!("the YAML cannot be read: {why}")
}

/// Converts JSON to YAML.
///
/// # Errors
/// If it is not JSON.
pub fn from_json(json: &[u8]) -> Result<String, String> {
    let write = || {
        let value: Value = serde_json::from_slice(json).map_err(|e| e.to_string())?;
        serde_saphyr::to_string(&value).map_err(|e| e.to_string())
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(STACK_BYTES);
        let worker = thread
            .spawn_scoped(scope, write)
            .map_err(|e| format!("no thread for YAML: {e}"))?;
        worker
            .join()
            .unwrap_or_else(|_| Err("the thread for YAML panicked".to_owned()))
    })
}
