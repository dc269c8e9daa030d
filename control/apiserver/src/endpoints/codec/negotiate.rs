//! Content negotiation: the `Accept` and `Content-Type` headers.

use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;
use euston_protobuf::envelope;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};

/// The media type of YAML.
pub const YAML: &str = "application/yaml";

/// The API group of Table and PartialObjectMetadata.
const META: &str = "meta.k8s.io";

/// The versions of tables and partial metadata. Their JSON is the same.
const META_V1: &str = "meta.k8s.io/v1";
const META_V1BETA1: &str = "meta.k8s.io/v1beta1";

/// The supported media types, for 406 responses.
const SUPPORTED: &str = "application/json, application/yaml, application/json;as=Table;v=v1;g=meta.k8s.io, application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io, application/vnd.kubernetes.protobuf (built-in kinds)";

/// The representation of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// The complete object.
    Object,
    /// The object without `metadata.managedFields`, which is often larger than the rest and useless
    /// to informers. JSON only. This is a Euston extension, requested like Kubernetes' own forms,
    /// so that a server without it returns complete objects.
    Lean,
    /// The rows that kubectl prints. JSON only.
    Table,
    /// Only the metadata.
    Metadata,
}

/// The wire encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// JSON.
    Json,
    /// Kubernetes' protobuf. Built-in kinds only.
    Protobuf,
}

/// The negotiated response format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accepted {
    /// The representation.
    pub form: Form,
    /// The wire encoding.
    pub encoding: Encoding,
    /// Whether the JSON is converted to YAML ([`response_format`](super::response_format)).
    pub yaml: bool,
    /// The `apiVersion` of tables and partial metadata.
    pub meta_version: &'static str,
}

/// Whether the client prefers YAML.
pub fn yaml(headers: &HeaderMap, kind: &Kind) -> bool {
    let named = |value: &HeaderValue| value.to_str().is_ok_and(|value| value.contains("yaml"));
    headers.get_all(ACCEPT).iter().any(named)
        && accepted(headers, kind).is_ok_and(|accepted| accepted.yaml)
}

/// The client's preferred format among those supported for a kind.
///
/// # Errors
/// 406 if there is none, for example if it accepts only protobuf for a custom resource.
pub fn accepted(headers: &HeaderMap, kind: &Kind) -> Result<Accepted> {
    choose(headers, kind.message().is_some()).ok_or_else(|| ApiError::not_acceptable(SUPPORTED))
}

/// The same for responses that can only be complete objects.
///
/// # Errors
/// 406 if the client accepts only other forms, such as a Table.
pub fn accepted_whole(headers: &HeaderMap, kind: &Kind) -> Result<Encoding> {
    let accepted = choose_of(headers, kind.message().is_some(), |a| {
        a.form == Form::Object
    });
    let accepted = accepted.ok_or_else(|| ApiError::not_acceptable(SUPPORTED))?;
    Ok(accepted.encoding)
}

/// The encoding for a response that the server generates, such as a Status. Falls back to JSON,
/// because an error must always be reported.
pub fn plain(headers: &HeaderMap) -> Encoding {
    choose(headers, true).map_or(Encoding::Json, |accepted| accepted.encoding)
}

fn choose(headers: &HeaderMap, protobuf: bool) -> Option<Accepted> {
    choose_of(headers, protobuf, |_| true)
}

fn choose_of(
    headers: &HeaderMap,
    protobuf: bool,
    possible: impl Fn(&Accepted) -> bool,
) -> Option<Accepted> {
    let all = headers.get_all(ACCEPT);
    // Some clients send an empty header. Treat it as absent.
    let blank = |value: &HeaderValue| value.as_bytes().trim_ascii().is_empty();
    if all.iter().all(blank) {
        return Some(Accepted {
            form: Form::Object,
            encoding: Encoding::Json,
            yaml: false,
            meta_version: META_V1,
        });
    }
    let mut clauses: Vec<Clause<'_>> = all
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(Clause::parse)
        .collect();
    // Sort by quality, then by specificity, then in header order.
    clauses.sort_by(|a, b| b.quality.total_cmp(&a.quality).then(a.vague.cmp(&b.vague)));
    let mut accepted = clauses
        .iter()
        .filter_map(|clause| clause.accepted(protobuf));
    accepted.find(possible)
}

/// One media range of an Accept header.
struct Clause<'a> {
    encoding: Encoding,
    yaml: bool,
    /// The number of wildcards in its type and subtype.
    vague: u8,
    quality: f32,
    convert: Option<&'a str>,
    group: Option<&'a str>,
    version: Option<&'a str>,
}

impl<'a> Clause<'a> {
    /// `None` for a type that is unsupported or that the client refuses.
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split(';').map(str::trim);
        let media_type = parts.next()?;
        let (encoding, vague) = match media_type {
            "application/json" | YAML => (Encoding::Json, 0),
            envelope::MEDIA_TYPE => (Encoding::Protobuf, 0),
            "application/*" => (Encoding::Json, 1),
            "*/*" | "*" => (Encoding::Json, 2),
            _ => return None,
        };
        let mut clause = Clause {
            encoding,
            yaml: media_type == YAML,
            vague,
            quality: 1.0,
            convert: None,
            group: None,
            version: None,
        };
        for part in parts {
            match part.split_once('=') {
                Some(("as", value)) => clause.convert = Some(value),
                Some(("v", value)) => clause.version = Some(value),
                Some(("g", value)) => clause.group = Some(value),
                Some(("q", value)) => clause.quality = value.parse().unwrap_or(1.0),
                Some(("stream", value)) if !matches!(value, "" | "watch") => return None,
                _ => {}
            }
        }
        (clause.quality > 0.0).then_some(clause)
    }

    fn accepted(&self, protobuf: bool) -> Option<Accepted> {
        if self.encoding == Encoding::Protobuf && !protobuf {
            return None;
        }
        let is_json = self.encoding == Encoding::Json;
        let (version, meta_version) = match (self.group, self.version) {
            (Some(META), Some("v1beta1")) if is_json => (Some("v1"), META_V1BETA1),
            (_, version) => (version, META_V1),
        };
        let form = match (self.convert, self.group, version) {
            (None, _, _) => Form::Object,
            (Some("Table"), Some(META), Some("v1")) if is_json => Form::Table,
            (
                Some("PartialObjectMetadata" | "PartialObjectMetadataList"),
                Some(META),
                Some("v1"),
            ) => Form::Metadata,
            (Some("WithoutManagedFields"), Some("euston.dev"), Some("v1")) if is_json => Form::Lean,
            _ => return None,
        };
        Some(Accepted {
            form,
            encoding: self.encoding,
            yaml: self.yaml,
            meta_version,
        })
    }
}

/// The media type of a request's body, without parameters; JSON if none is given.
pub fn content_type(headers: &HeaderMap) -> String {
    headers
        .get(CONTENT_TYPE)
        .and_then(|v| v.to_str().ok())
        .and_then(|v| v.split(';').next())
        .map(|v| v.trim().to_ascii_lowercase())
        .filter(|v| !v.is_empty())
        .unwrap_or_else(|| "application/json".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    use super::Encoding::{Json, Protobuf};
    use super::Form::{Lean, Metadata, Object, Table};

    fn check(accept: &str, expect: Option<(Form, Encoding)>) {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, accept.parse().unwrap());
        let got = choose(&headers, true).map(|a| (a.form, a.encoding));
        assert_eq!(got, expect, "{accept}");
    }

    #[test]
    fn the_most_wanted_form_that_can_be_made_wins() {
        let none = choose(&HeaderMap::new(), true).map(|a| (a.form, a.encoding));
        assert_eq!(none, Some((Object, Json)));
        check("application/json", Some((Object, Json)));
        check("application/json, */*", Some((Object, Json)));
        let protobuf = "application/vnd.kubernetes.protobuf";
        check(protobuf, Some((Object, Protobuf)));
        check(
            &format!("{protobuf},application/json"),
            Some((Object, Protobuf)),
        );
        check(&format!("{protobuf}, */*"), Some((Object, Protobuf)));
        check(
            &format!("{protobuf};stream=watch"),
            Some((Object, Protobuf)),
        );
        check(&format!("{protobuf};stream=tables"), None);
        check(
            &format!("application/json,{protobuf}"),
            Some((Object, Json)),
        );
        check(
            &format!("application/json;q=0.9,{protobuf}"),
            Some((Object, Protobuf)),
        );
        check(
            &format!("{protobuf};q=0.1,application/json"),
            Some((Object, Json)),
        );
        check(&format!("*/*,{protobuf}"), Some((Object, Protobuf)));
        check(&format!("{protobuf};q=0,*/*"), Some((Object, Json)));
        check("application/*", Some((Object, Json)));
        check("application/yaml", Some((Object, Json)));
        check(
            "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
            Some((Table, Json)),
        );
        check(
            "application/json;as=Table;v=v2;g=meta.k8s.io,application/json",
            Some((Object, Json)),
        );
        check(&format!("{protobuf};as=Table;v=v1;g=meta.k8s.io"), None);
        check(
            &format!("{protobuf};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json"),
            Some((Metadata, Protobuf)),
        );
        check(
            "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
            Some((Metadata, Json)),
        );
        check(
            "application/json;as=WithoutManagedFields;v=v1;g=euston.dev,application/json",
            Some((Lean, Json)),
        );
        check(
            "application/json;as=WithoutManagedFields;v=v1;g=meta.k8s.io,application/json",
            Some((Object, Json)),
        );
        check(
            &format!("{protobuf};as=WithoutManagedFields;v=v1;g=euston.dev"),
            None,
        );
        check("text/html", None);
        check("", Some((Object, Json)));
        check(",", None);
    }

    #[test]
    fn what_has_no_message_is_not_made_in_protobuf() {
        let check = |accept: &str, expect: Option<Encoding>| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, accept.parse().unwrap());
            assert_eq!(
                choose(&headers, false).map(|a| a.encoding),
                expect,
                "{accept}"
            );
        };
        check("application/vnd.kubernetes.protobuf", None);
        check("application/vnd.kubernetes.protobuf, */*", Some(Json));
    }
}
