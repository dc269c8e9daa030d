//! Objects as the rows that kubectl prints (`meta.k8s.io/v1 Table`).
//! Follows <https://kubernetes.io/docs/reference/using-api/api-concepts/#receiving-resources-as-tables>.

use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;
use serde_json::json;

use super::partial;
use crate::endpoints::request::Query;
use crate::storage::Entry;

/// How much of the object a row includes besides its cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IncludeObject {
    /// Nothing.
    None,
    /// Its metadata.
    #[default]
    Metadata,
    /// All of it.
    Object,
}

impl IncludeObject {
    /// Parses the query parameter.
    ///
    /// # Errors
    /// 400 for an unknown value.
    pub fn parse(query: &Query) -> Result<Self> {
        match query.get("includeObject") {
            None | Some("Metadata") => Ok(IncludeObject::Metadata),
            Some("None") => Ok(IncludeObject::None),
            Some("Object") => Ok(IncludeObject::Object),
            Some(other) => Err(ApiError::bad_request(format!(
                "includeObject: Unsupported value: {other:?}: supported values: \"None\", \"Metadata\", \"Object\""
            ))),
        }
    }
}

/// The start of a table, up to its rows. `meta` is the list metadata. In a watch, only the first
/// table has `columns`.
///
/// # Errors
/// 500 if JSON encoding fails.
pub fn head(
    kind: &Kind,
    api_version: &str,
    meta: &serde_json::Value,
    columns: bool,
) -> Result<Vec<u8>> {
    let definitions: Vec<_> = kind
        .rules
        .columns()
        .iter()
        .filter(|_| columns)
        .map(|c| {
            json!({
                "name": c.name,
                "type": c.kind,
                "format": c.format,
                "description": c.description,
                "priority": c.priority,
            })
        })
        .collect();
    let mut out = Vec::new();
    out.extend_from_slice(br#"{"kind":"Table","apiVersion":""#);
    out.extend_from_slice(api_version.as_bytes());
    out.extend_from_slice(br#"","metadata":"#);
    serde_json::to_writer(&mut out, meta).map_err(ApiError::internal)?;
    out.extend_from_slice(br#","columnDefinitions":"#);
    let definitions = if columns {
        json!(definitions)
    } else {
        json!(null)
    };
    serde_json::to_writer(&mut out, &definitions).map_err(ApiError::internal)?;
    out.extend_from_slice(br#","rows":["#);
    Ok(out)
}

/// The bytes after a table's last row.
pub const TAIL: &[u8] = b"]}";

/// Appends a row. `now` is for ages.
///
/// # Errors
/// 500 if the stored object is broken.
pub fn row(
    kind: &Kind,
    api_version: &str,
    entry: &Entry,
    include: IncludeObject,
    now: jiff::Timestamp,
    out: &mut Vec<u8>,
) -> Result<()> {
    let cells = kind.rules.row_of_stored(&entry.value, now);
    out.extend_from_slice(br#"{"cells":"#);
    serde_json::to_writer(&mut *out, &cells.map_err(ApiError::internal)?)
        .map_err(ApiError::internal)?;
    match include {
        IncludeObject::None => {}
        IncludeObject::Metadata => {
            out.extend_from_slice(br#","object":"#);
            partial::write(entry, api_version, out)?;
        }
        IncludeObject::Object => {
            out.extend_from_slice(br#","object":"#);
            entry.write_json(out);
        }
    }
    out.push(b'}');
    Ok(())
}

/// A table of one object.
///
/// # Errors
/// As [`row`].
pub fn one(
    kind: &Kind,
    api_version: &str,
    entry: &Entry,
    include: IncludeObject,
    columns: bool,
) -> Result<Bytes> {
    let meta = json!({ "resourceVersion": entry.revision.to_string() });
    let mut out = head(kind, api_version, &meta, columns)?;
    row(
        kind,
        api_version,
        entry,
        include,
        euston_clock::now(),
        &mut out,
    )?;
    out.extend_from_slice(TAIL);
    Ok(out.into())
}
