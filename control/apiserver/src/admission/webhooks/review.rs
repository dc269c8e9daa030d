//! The request to an admission webhook and its response. Follows `AdmissionReview` of
//! `k8s.io/api/admission/v1`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::admission::attributes::RequestVariables;

const GROUP: &str = "admission.k8s.io";
const KIND: &str = "AdmissionReview";

/// A request to a webhook.
pub struct Review {
    uid: String,
    version: &'static str,
    /// The encoded body.
    pub json: Bytes,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReviewRequest<'a> {
    api_version: String,
    kind: &'static str,
    request: Request<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    uid: &'a str,
    #[serde(flatten)]
    about: Option<&'a Value>,
    object: Option<&'a Value>,
    old_object: Option<&'a Value>,
}

/// A webhook's response.
#[derive(Debug, PartialEq)]
pub struct AdmissionResponse {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// The reason for a denial.
    pub status: Option<Status>,
    /// A JSON patch for the object.
    pub patch: Option<Vec<u8>>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// For the audit event.
    pub annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Sent {
    #[serde(default)]
    api_version: String,
    #[serde(default)]
    kind: String,
    response: Option<Response>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    #[serde(default)]
    uid: String,
    #[serde(default)]
    allowed: bool,
    status: Option<Status>,
    patch: Option<String>,
    patch_type: Option<String>,
    #[serde(default)]
    warnings: Option<Vec<String>>,
    audit_annotations: Option<BTreeMap<String, String>>,
}

impl Review {
    /// Builds an AdmissionReview of the given version.
    ///
    /// # Errors
    /// 500 if JSON encoding fails, which does not happen in practice.
    pub fn new(known: &RequestVariables, version: &'static str) -> Result<Self> {
        let uid = Uuid::new_v4().to_string();
        let question = ReviewRequest {
            api_version: format!("{GROUP}/{version}"),
            kind: KIND,
            request: Request {
                uid: &uid,
                about: known.get("request"),
                object: known.get("object"),
                old_object: known.get("oldObject"),
            },
        };
        let json = serde_json::to_vec(&question).map_err(ApiError::internal)?;
        Ok(Review {
            uid,
            version,
            json: json.into(),
        })
    }

    /// Decodes a response. A patch is allowed only if `may_change`.
    ///
    /// # Errors
    /// Why the response is invalid.
    pub fn read(
        &self,
        answer: &[u8],
        may_change: bool,
    ) -> std::result::Result<AdmissionResponse, String> {
        let sent: Sent = serde_json::from_slice(answer).map_err(|error| error.to_string())?;
        let response = sent.response.ok_or("webhook response was absent")?;
        // A v1beta1 response may omit its type and UID.
        if self.version == "v1" {
            let expected = format!("{GROUP}/{}", self.version);
            if (sent.api_version.as_str(), sent.kind.as_str()) != (&*expected, KIND) {
                return Err(format!(
                    "expected webhook response of {expected}, Kind={KIND}, got {}, Kind={}",
                    sent.api_version, sent.kind
                ));
            }
            if response.uid != self.uid {
                let (uid, got) = (&self.uid, &response.uid);
                return Err(format!("expected response.uid={uid:?}, got {got:?}"));
            }
        }
        let patch = response.patch.filter(|patch| !patch.is_empty());
        let kind = response.patch_type.filter(|kind| !kind.is_empty());
        if !may_change && (patch.is_some() || kind.is_some()) {
            return Err("a validating webhook may not return a patch".to_owned());
        }
        match (&patch, kind.as_deref()) {
            (Some(_), None) if self.version == "v1" => {
                return Err("webhook returned response.patch but not response.patchType".to_owned());
            }
            (None, Some(_)) if self.version == "v1" => {
                return Err("webhook returned response.patchType but not response.patch".to_owned());
            }
            (_, None | Some("JSONPatch")) => {}
            (_, Some(other)) => return Err(format!("unsupported patch type {other:?}")),
        }
        let patch = patch.map(|patch| STANDARD.decode(patch)).transpose();
        Ok(AdmissionResponse {
            allowed: response.allowed,
            status: response.status,
            patch: patch.map_err(|error| format!("response.patch is not base64: {error}"))?,
            warnings: response.warnings.unwrap_or_default(),
            annotations: response.audit_annotations.unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn review(version: &'static str) -> Review {
        let known = RequestVariables::from([
            ("object", json!({"kind": "Pod"})),
            ("oldObject", Value::Null),
            ("request", json!({"operation": "CREATE"})),
            ("namespaceObject", json!({})),
        ]);
        Review::new(&known, version).unwrap()
    }

    #[test]
    fn a_question_holds_the_request_and_the_objects() {
        let review = review("v1beta1");
        let sent: Value = serde_json::from_slice(&review.json).unwrap();
        assert_eq!(
            sent,
            json!({
                "apiVersion": "admission.k8s.io/v1beta1", "kind": "AdmissionReview",
                "request": {"uid": review.uid, "operation": "CREATE", "object": {"kind": "Pod"}, "oldObject": null},
            })
        );
    }

    #[test]
    fn answers_must_be_answers_to_the_question() {
        let check = |version,
                     may_change,
                     response: Value,
                     expect: std::result::Result<(bool, &str), &str>| {
            let review = review(version);
            let mut answer = json!({
                "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
                "response": {"uid": review.uid, "allowed": true},
            });
            json_patch::merge(&mut answer, &response);
            let got = review.read(answer.to_string().as_bytes(), may_change);
            match (got, expect) {
                (Ok(got), Ok((allowed, patch))) => {
                    let changes = got.patch.unwrap_or_default();
                    assert_eq!((got.allowed, &*changes), (allowed, patch.as_bytes()));
                }
                (Err(got), Err(expect)) => assert!(got.contains(expect), "{got}"),
                (got, _) => panic!("{response}: {got:?}"),
            }
        };
        let patched = |kind: &str| json!({"response": {"patch": "W10=", "patchType": kind}});
        check("v1", false, json!({}), Ok((true, "")));
        check(
            "v1",
            false,
            json!({"response": {"allowed": null}}),
            Ok((false, "")),
        );
        check("v1", true, patched("JSONPatch"), Ok((true, "[]")));
        check(
            "v1",
            true,
            patched("Other"),
            Err("unsupported patch type \"Other\""),
        );
        check("v1", true, patched(""), Err("but not response.patchType"));
        check(
            "v1",
            false,
            patched("JSONPatch"),
            Err("may not return a patch"),
        );
        let no_uid = json!({"response": {"uid": "x"}});
        check("v1", false, no_uid.clone(), Err("expected response.uid="));
        check("v1beta1", false, no_uid, Ok((true, "")));
        check(
            "v1",
            false,
            json!({"kind": "Pod"}),
            Err("Kind=AdmissionReview, got"),
        );
        check("v1", false, json!({"response": null}), Err("was absent"));
    }
}
