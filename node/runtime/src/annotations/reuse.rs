//! Annotations that limit how an instance is reused for several requests.

use euston_api::scaling::{SANDBOX_REQUESTS as REQUESTS, SANDBOX_REQUESTS_MAX as REQUESTS_MAX};
use euston_sandbox::Reuse;
use k8s_openapi::api::core::v1::Pod;

/// Requests that a WASI 0.3 sandbox handles at a time.
const AT_ONCE: &str = "euston.dev/sandbox-requests-at-once";

/// Whether the pod opts in to reuse, which WASI 0.2 handlers do not get by default.
pub(crate) fn is_requested(pod: &Pod) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key(REQUESTS))
}

/// Reads the pod's annotations.
///
/// # Errors
/// A message for the pod's status, with the value and its bounds.
pub(crate) fn of(pod: &Pod) -> Result<Reuse, String> {
    let read = |name: &str, default| {
        let Some(text) = pod
            .metadata
            .annotations
            .as_ref()
            .and_then(|all| all.get(name))
        else {
            return Ok(default);
        };
        match text.parse() {
            Ok(number @ 1..=REQUESTS_MAX) => Ok(number),
            _ => Err(format!(
                "the annotation {name} is {text:?}; it has to be a number from 1 to {REQUESTS_MAX}"
            )),
        }
    };
    let default = Reuse::default();
    Ok(Reuse {
        requests: read(REQUESTS, default.requests)?,
        at_once: read(AT_ONCE, default.at_once)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn annotations_bound_the_reuse_of_sandboxes() {
        for (annotations, expect) in [
            (json!({}), Some((128, 16))),
            (json!({ REQUESTS: "1" }), Some((1, 16))),
            (
                json!({ REQUESTS: "1000000", AT_ONCE: "1" }),
                Some((1_000_000, 1)),
            ),
            (json!({ REQUESTS: "0" }), None),
            (json!({ AT_ONCE: "-1" }), None),
            (json!({ AT_ONCE: "many" }), None),
            (json!({ REQUESTS: "1000001" }), None),
        ] {
            let text = annotations.to_string();
            let pod = json!({ "metadata": { "annotations": annotations } });
            let reuse = of(&serde_json::from_value(pod).expect("a pod"));
            match (&reuse, expect) {
                (Ok(reuse), Some(expect)) => {
                    assert_eq!((reuse.requests, reuse.at_once), expect, "{text}");
                }
                (Err(error), None) => assert!(error.contains("from 1 to 1000000"), "{error}"),
                _ => panic!("{text}: {reuse:?}"),
            }
        }
    }
}
