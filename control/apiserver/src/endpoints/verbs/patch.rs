//! PATCH of an object, its status or its scale.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use euston_api::field::{ErrorList, Path};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_types::patch::{PatchError, json_patch, merge_patch, strategic_merge};
use euston_types::schema::{self, TypeId};
use http::HeaderMap;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::write;
use crate::endpoints::codec::{body, negotiate};
use crate::endpoints::request::Query;
use crate::registry::{Precondition, Registry};
use crate::resources::Resource;
use crate::storage::ObjectKey;

const SUPPORTED: &str = "application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json, application/apply-patch+yaml";

/// The top-level fields of an object, unparsed.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// A patch of one of the three types, read and not yet applied.
pub struct Patch {
    kind: PatchKind,
    body: Bytes,
}

enum PatchKind {
    Json,
    Merge,
    Strategic(TypeId),
}

impl Patch {
    /// Reads a request's patch for objects of a kind.
    ///
    /// # Errors
    /// 415 for another type of patch, 413 and 400 as for other bodies.
    pub async fn read(
        headers: &HeaderMap,
        request: Body,
        (group, version, kind): (&str, &str, &str),
    ) -> Result<Self> {
        let content_type = negotiate::content_type(headers);
        let patch_kind = match content_type.as_str() {
            "application/json-patch+json" => PatchKind::Json,
            "application/merge-patch+json" => PatchKind::Merge,
            "application/strategic-merge-patch+json" => {
                match schema::types().lookup_gvk(group, version, kind) {
                    Some(of) => PatchKind::Strategic(of),
                    // Kinds without merge keys, such as custom resources.
                    None => {
                        let supported = "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";
                        return Err(ApiError::unsupported_media_type(&content_type, supported));
                    }
                }
            }
            other => return Err(ApiError::unsupported_media_type(other, SUPPORTED)),
        };
        Ok(Patch {
            kind: patch_kind,
            body: body::read(request).await?,
        })
    }

    /// The top-level fields that the patch names; `None` if it may affect any field.
    fn names(&self) -> Option<Vec<String>> {
        if matches!(self.kind, PatchKind::Json) {
            return None;
        }
        let patch: Fields<'_> = serde_json::from_str(str::from_utf8(&self.body).ok()?).ok()?;
        // A directive such as `$patch` affects other fields.
        let has_directive = patch.keys().any(|name| name.starts_with('$'));
        (!has_directive).then(|| patch.into_keys().collect())
    }

    /// Whether the patch may read or change `metadata.managedFields`. Other patches are applied
    /// without them, because they are often larger than the object.
    fn reaches_owners(&self) -> bool {
        let named = |text| str::from_utf8(&self.body).is_ok_and(|body| body.contains(text));
        // A JSON patch may address all of the metadata, and an escaped key may be any key.
        matches!(self.kind, PatchKind::Json) || named("managedFields") || named("\\u")
    }

    /// Patches encoded JSON. Top-level fields that are not among the patch's [`names`](Self::names) are copied without parsing,
    /// except for `omitted`.
    ///
    /// # Errors
    /// As [`apply`](Self::apply); 500 if the original is not an object.
    fn apply_to(
        &self,
        original: &[u8],
        names: Option<&[String]>,
        omitted: Option<&str>,
    ) -> Result<Vec<u8>> {
        let original = str::from_utf8(original).map_err(ApiError::internal)?;
        let mut others: Fields<'_> = serde_json::from_str(original).map_err(ApiError::internal)?;
        let is_named = |name: &String| names.is_none_or(|names| names.contains(name));
        let mut named = Map::new();
        for (name, value) in others.extract_if(.., |name, _| is_named(name)) {
            let value = serde_json::from_str(value.get()).map_err(ApiError::internal)?;
            named.insert(name, value);
        }
        others.retain(|name, _| Some(name.as_str()) != omitted);
        let mut json = Vec::with_capacity(original.len() + self.body.len());
        let patched = self.apply(Value::Object(named))?;
        serde_json::to_writer(&mut json, &patched).map_err(ApiError::internal)?;
        // Insert the untouched fields before the closing brace.
        for (name, value) in others {
            json.pop();
            if json.len() > 1 {
                json.push(b',');
            }
            serde_json::to_writer(&mut json, &name).map_err(ApiError::internal)?;
            json.push(b':');
            json.extend_from_slice(value.get().as_bytes());
            json.push(b'}');
        }
        Ok(json)
    }

    /// Applies the patch.
    ///
    /// # Errors
    /// 400, 413 or 422 for a patch that is malformed, too large or not applicable.
    pub fn apply(&self, original: Value) -> Result<Value> {
        let patched = match self.kind {
            PatchKind::Json => json_patch(&original, &self.body),
            PatchKind::Merge => merge_patch(original, &self.body),
            PatchKind::Strategic(of) => strategic_merge(original, &self.body, of),
        };
        patched.map_err(|error| match error {
            PatchError::Malformed(message) => ApiError::bad_request(message),
            PatchError::Unprocessable(message) => ApiError::unprocessable(format!(
                "the server rejected our request due to an error in our request: {message}"
            )),
            PatchError::TooLarge(_) => ApiError::too_large(body::BODY_BYTES_MAX),
        })
    }
}

/// Rejects `force`, which only an apply supports.
///
/// # Errors
/// 422 if it is set.
pub fn refuse_force(query: &Query) -> Result<()> {
    if query.get("force").is_none() {
        return Ok(());
    }
    let mut errors = ErrorList::new();
    let why = "may not be specified for non-apply patch";
    errors.forbidden(Path::new("force"), why);
    Err(ApiError::invalid(
        "meta.k8s.io",
        "PatchOptions",
        "",
        &errors,
    ))
}

/// PATCH of an object or its status.
///
/// # Errors
/// Those of [`Patch`] and of [`Registry::update`].
pub async fn patch(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    part: Part,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
) -> Result<Response> {
    let options = write::options(headers, query, "PatchOptions")?;
    refuse_force(query)?;
    negotiate::accepted(headers, resource.kind)?;
    let names = &resource.kind.names;
    let patch = Patch::read(
        headers,
        request,
        (&names.group, &names.version, &names.kind),
    )
    .await?;
    // A body that is not JSON is reported when it is applied.
    let duplicates = euston_types::decode::duplicates(&patch.body).unwrap_or_default();
    let (names, rules) = (patch.names(), &resource.kind.rules);
    let keeps_spec = |names: &Vec<String>| names.iter().all(|name| name != "spec");
    let copies_spec = rules.copies_spec() && names.as_ref().is_some_and(keeps_spec);
    let done = registry
        .update(resource, key, part, &options, |old, entry| {
            let json = if patch.reaches_owners() {
                entry.json()
            } else {
                entry.lean_json()
            };
            let json = patch.apply_to(&json, names.as_deref(), copies_spec.then_some("spec"))?;
            let (mut object, findings) =
                registry.decode_after(duplicates.clone(), resource, &json, options.validation)?;
            if copies_spec {
                rules.copy_spec(object.as_mut(), old.as_ref());
            }
            let mut precondition = Precondition::of(object.as_ref());
            // This resourceVersion came from the stored object, not from the client. Without a
            // precondition, the patch is retried on the latest version.
            if precondition.resource_version == Some(entry.revision.to_string()) {
                precondition.resource_version = None;
            }
            Ok((object, precondition, findings))
        })
        .await?;
    write::saved(headers, query, resource, &done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_patch_makes_the_same_of_a_text_and_of_its_value() {
        let pod = schema::types().lookup_gvk("", "v1", "Pod").unwrap();
        let original = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "labels": {"b": "c"}},
            "spec": {"containers": [{"name": "x", "image": "y"}, {"name": "z"}]},
            "status": {"phase": "Pending", "message": "\"}{"},
        });
        let text = original.to_string();
        let patches = [
            json!({}),
            json!({"status": {"phase": "Running", "message": null}}),
            json!({"status": null, "metadata": {"uid": "u"}}),
            json!({"spec": {"containers": [{"name": "x", "image": "v2"}]}, "new": {"a": 1}}),
            json!({"metadata": null, "spec": null, "status": null, "apiVersion": null, "kind": null}),
            json!({"$retainKeys": ["spec"], "spec": {"hostname": "h"}}),
            json!({"$patch": "replace", "spec": {}}),
            json!({"$patch": "delete"}),
        ];
        for body in patches {
            for kind in [PatchKind::Merge, PatchKind::Strategic(pod)] {
                let body = Bytes::from(body.to_string());
                let patch = Patch { kind, body };
                let expect = patch.apply(original.clone()).unwrap();
                let names = patch.names();
                let json = patch.apply_to(text.as_bytes(), names.as_deref(), None);
                let json = json.unwrap();
                let got: Value = serde_json::from_slice(&json).unwrap();
                assert_eq!(got, expect, "{:?}", patch.body);
            }
        }
        let patch = |body: &'static str| Patch {
            kind: PatchKind::Merge,
            body: Bytes::from_static(body.as_bytes()),
        };
        for broken in ["", "[]", "{", "7"] {
            let (patch, text) = (patch(broken), text.as_bytes());
            let error = patch.apply_to(text, patch.names().as_deref(), None);
            let error = error.unwrap_err();
            assert_eq!(error.code, 400, "{broken:?}");
        }
    }
}
