//! The request to a conversion webhook and its response. Follows `ConversionReview` of
//! `k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use euston_api::field::{ErrorList, Path};
use euston_api::metadata::{validate_annotations, validate_labels};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Object;

const GROUP: &str = "apiextensions.k8s.io";
const KIND: &str = "ConversionReview";
const SUCCESS: &str = "Success";

/// The supported versions of ConversionReview.
pub const VERSIONS: [&str; 2] = ["v1", "v1beta1"];

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReviewRequest<'a> {
    api_version: String,
    kind: &'static str,
    request: Request<'a>,
}

#[derive(Serialize)]
struct Request<'a> {
    uid: &'a str,
    #[serde(rename = "desiredAPIVersion")]
    desired_api_version: &'a str,
    objects: &'a [Object],
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReviewResponse {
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
    converted_objects: Option<Vec<Object>>,
    #[serde(default)]
    result: Outcome,
}

#[derive(Default, Deserialize)]
struct Outcome {
    #[serde(default)]
    status: Option<String>,
    #[serde(default)]
    message: Option<String>,
}

/// The API version of an object's JSON.
pub fn version_of(json: &[u8]) -> Option<Cow<'_, str>> {
    #[derive(Deserialize)]
    struct Head<'a> {
        #[serde(borrow, rename = "apiVersion")]
        api_version: Cow<'a, str>,
    }
    let head: Head<'_> = serde_json::from_slice(json).ok()?;
    Some(head.api_version)
}

/// Encodes a request to convert `objects` to the API version `into`.
///
/// # Errors
/// If JSON encoding fails, which does not happen in practice.
pub fn question(version: &str, uid: &str, into: &str, objects: &[Object]) -> Result<Bytes, String> {
    let question = ReviewRequest {
        api_version: format!("{GROUP}/{version}"),
        kind: KIND,
        request: Request {
            uid,
            desired_api_version: into,
            objects,
        },
    };
    let json = serde_json::to_vec(&question).map_err(|error| error.to_string())?;
    Ok(json.into())
}

/// Decodes the response to the request `uid`.
///
/// # Errors
/// Why the response is invalid, or the failure that the webhook reports.
pub fn read(version: &str, uid: &str, answer: &[u8]) -> Result<Vec<Object>, String> {
    let answer: ReviewResponse =
        serde_json::from_slice(answer).map_err(|error| error.to_string())?;
    let (expected, got) = (format!("{GROUP}/{version}"), &answer.api_version);
    if (got, answer.kind.as_str()) != (&expected, KIND) {
        let kind = &answer.kind;
        return Err(format!(
            "expected webhook response of {expected}, Kind={KIND}, got {got}, Kind={kind}"
        ));
    }
    let response = answer.response.ok_or("no response provided")?;
    if response.uid != uid {
        let got = &response.uid;
        return Err(format!("expected response.uid={uid:?}, got {got:?}"));
    }
    let status = response.result.status.unwrap_or_default();
    if status != SUCCESS {
        let message = response.result.message.filter(|text| !text.is_empty());
        return Err(message.unwrap_or_else(|| {
            format!("response.result.status was '{status}', expected '{SUCCESS}'")
        }));
    }
    Ok(response.converted_objects.unwrap_or_default())
}

/// Checks an object that was converted `into` an API version, and restores its metadata. A webhook
/// may change only labels and annotations.
///
/// # Errors
/// Names the field that the webhook must not change.
pub fn settle(before: &Object, mut after: Object, into: &str) -> Result<Object, String> {
    let text = |object: &Object, field: &str| {
        let value = object.get(field).and_then(Value::as_str);
        value.unwrap_or_default().to_owned()
    };
    let got = text(&after, "apiVersion");
    if got != into {
        return Err(format!(
            "invalid groupVersion (expected {into}, received {got})"
        ));
    }
    let (expected, got) = (text(before, "kind"), text(&after, "kind"));
    if expected != got {
        return Err(format!(
            "invalid kind (expected {expected}, received {got})"
        ));
    }
    let had = before.get("metadata").and_then(Value::as_object);
    let mut metadata = had.cloned().unwrap_or_default();
    let Some(Value::Object(mut given)) = after.remove("metadata") else {
        return Err("missing metadata in converted object".to_owned());
    };
    for (field, name) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
        let (had, has) = (text(&metadata, field), text(&given, field));
        if had != has {
            return Err(format!("must have the same {name}: {had} != {has}"));
        }
    }
    for field in ["labels", "annotations"] {
        let notes = given.remove(field).filter(|notes| !notes.is_null());
        let Some(notes) = notes else {
            metadata.remove(field);
            continue;
        };
        if metadata.get(field) != Some(&notes) {
            check_notes(field, &notes)?;
        }
        metadata.insert(field.to_owned(), notes);
    }
    after.insert("metadata".to_owned(), metadata.into());
    Ok(after)
}

fn check_notes(field: &str, notes: &Value) -> Result<(), String> {
    let read = BTreeMap::<String, String>::deserialize(notes);
    let notes = read.map_err(|error| format!("invalid metadata.{field}: {error}"))?;
    let (path, mut errors) = (Path::new("metadata").child(field), ErrorList::new());
    match field {
        "labels" => validate_labels(Some(&notes), &path, &mut errors),
        _ => validate_annotations(Some(&notes), &path, &mut errors),
    }
    match errors.is_empty() {
        true => Ok(()),
        false => Err(errors.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(value: Value) -> Object {
        value.as_object().cloned().unwrap_or_default()
    }

    #[test]
    fn a_question_names_the_version_and_the_objects() {
        let objects = [object(json!({"apiVersion": "a/v1", "kind": "A"}))];
        let question = question("v1", "u", "a/v2", &objects).unwrap();
        let sent: Value = serde_json::from_slice(&question).unwrap();
        assert_eq!(
            sent,
            json!({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview",
                "request": {"uid": "u", "desiredAPIVersion": "a/v2", "objects": objects},
            })
        );
        let version = version_of(br#"{"kind":"A","apiVersion":"a/v1"}"#);
        assert_eq!(version.as_deref(), Some("a/v1"));
    }

    #[test]
    fn answers_must_be_answers_to_the_question() {
        let check = |change: Value, expect: Result<usize, &str>| {
            let mut answer = json!({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview",
                "response": {"uid": "u", "convertedObjects": [{}], "result": {"status": "Success"}},
            });
            json_patch::merge(&mut answer, &change);
            let got = read("v1", "u", answer.to_string().as_bytes());
            let got = got.as_ref().map(Vec::len).map_err(String::as_str);
            assert_eq!(got, expect, "{change}");
        };
        check(json!({}), Ok(1));
        check(json!({"response": {"convertedObjects": null}}), Ok(0));
        check(
            json!({"response": {"uid": "x"}}),
            Err("expected response.uid=\"u\", got \"x\""),
        );
        check(json!({"response": null}), Err("no response provided"));
        let failed = json!({"response": {"result": {"status": "Failure", "message": "no way"}}});
        check(failed, Err("no way"));
        check(
            json!({"response": {"result": null}}),
            Err("response.result.status was '', expected 'Success'"),
        );
        check(
            json!({"kind": "Other"}),
            Err(
                "expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got apiextensions.k8s.io/v1, Kind=Other",
            ),
        );
    }

    #[test]
    fn only_labels_and_annotations_of_metadata_change() {
        let before = object(json!({
            "apiVersion": "a/v1", "kind": "A", "x": 1,
            "metadata": {"name": "n", "uid": "u", "generation": 3, "labels": {"a": "b"}},
        }));
        let check = |change: Value, expect: Result<Value, &str>| {
            let mut after = json!({"apiVersion": "a/v2", "kind": "A", "y": 1, "metadata": {"name": "n", "uid": "u"}});
            json_patch::merge(&mut after, &change);
            match (settle(&before, object(after), "a/v2"), expect) {
                (Ok(got), Ok(metadata)) => {
                    assert_eq!((&got["metadata"], &got["y"]), (&metadata, &json!(1)));
                    assert!(!got.contains_key("x"));
                }
                (Err(got), Err(expect)) => assert!(got.contains(expect), "{got}"),
                (got, _) => panic!("{change}: {got:?}"),
            }
        };
        let kept = json!({"name": "n", "uid": "u", "generation": 3});
        check(json!({"metadata": {"generation": 7}}), Ok(kept.clone()));
        let mut noted = kept;
        noted["labels"] = json!({"c": "d"});
        check(json!({"metadata": {"labels": {"c": "d"}}}), Ok(noted));
        for (change, expect) in [
            (
                json!({"metadata": {"labels": {"c": "d e"}}}),
                "metadata.labels",
            ),
            (
                json!({"metadata": {"labels": {"c": 1}}}),
                "invalid metadata.labels",
            ),
            (json!({"metadata": {"name": "m"}}), "same name: n != m"),
            (json!({"metadata": {"uid": null}}), "same UID: u != "),
            (json!({"metadata": null}), "missing metadata"),
            (
                json!({"kind": "B"}),
                "invalid kind (expected A, received B)",
            ),
            (
                json!({"apiVersion": "a/v1"}),
                "invalid groupVersion (expected a/v2, received a/v1)",
            ),
        ] {
            check(change, Err(expect));
        }
    }
}
