//! The annotations that subscribe a pod's `wasmcloud:messaging` handler.

pub(crate) use euston_api::scaling::SUBSCRIPTIONS;
use euston_events::messaging::{PATTERNS_MAX, is_group, is_pattern};
use euston_network::traffic::Workload;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The name of the consumer group, or [`BROADCAST`].
const CONSUMER_GROUP: &str = "euston.dev/consumer-group";
/// Each pod gets each message.
const BROADCAST: &str = "broadcast";

/// What a handler receives.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Subscriptions {
    pub(crate) patterns: Vec<String>,
    /// `None` for broadcast.
    pub(crate) group: Option<String>,
}

impl Subscriptions {
    /// Reads the pod's annotations. By default, the containers with the same name in one workload are a group.
    ///
    /// # Errors
    /// A message for the pod's status.
    pub(crate) fn of(pod: &ObjectMeta, container: &str) -> Result<Option<Self>, String> {
        let get = |key: &str| pod.annotations.as_ref()?.get(key).map(String::as_str);
        let (list, group) = match (get(SUBSCRIPTIONS), get(CONSUMER_GROUP)) {
            (Some(list), group) => (list, group),
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                return Err(format!(
                    "the annotation {CONSUMER_GROUP} requires {SUBSCRIPTIONS}"
                ));
            }
        };
        let patterns = list.split(',').map(str::trim).filter(|one| !one.is_empty());
        let patterns: Vec<_> = patterns.map(str::to_owned).collect();
        if !(1..=PATTERNS_MAX).contains(&patterns.len())
            || !patterns.iter().all(|one| is_pattern(one))
        {
            return Err(format!(
                "the annotation {SUBSCRIPTIONS} is {list:?}; it has to be 1 to {PATTERNS_MAX} subjects such as orders.new, orders.* or orders.>, separated by commas"
            ));
        }
        let group = match group {
            Some(BROADCAST) => None,
            Some(name) if is_group(name) => Some(name.to_owned()),
            Some(name) => {
                return Err(format!(
                    "the annotation {CONSUMER_GROUP} is {name:?}; it has to be {BROADCAST} or a name without spaces, * and >"
                ));
            }
            None => {
                let workload = Workload::of_pod(pod);
                let [_, kind, name] = workload.parts();
                Some(format!("{kind}/{name}/{container}"))
            }
        };
        Ok(Some(Self { patterns, group }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn annotations_select_subjects_and_a_group() {
        let some = |group: Option<&str>| {
            Ok(Some(Subscriptions {
                patterns: vec!["a.*".to_owned(), "b".to_owned()],
                group: group.map(str::to_owned),
            }))
        };
        let list = "a.*, b,";
        for (annotations, expect) in [
            (json!({}), Ok(None)),
            (
                json!({ SUBSCRIPTIONS: list }),
                some(Some("Deployment/worker/main")),
            ),
            (
                json!({ SUBSCRIPTIONS: list, CONSUMER_GROUP: "g" }),
                some(Some("g")),
            ),
            (
                json!({ SUBSCRIPTIONS: list, CONSUMER_GROUP: BROADCAST }),
                some(None),
            ),
            (json!({ SUBSCRIPTIONS: list, CONSUMER_GROUP: "" }), Err(())),
            (json!({ SUBSCRIPTIONS: "" }), Err(())),
            (json!({ SUBSCRIPTIONS: "a.>.b" }), Err(())),
            (json!({ CONSUMER_GROUP: "g" }), Err(())),
        ] {
            let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "worker-5d", "uid": "1", "controller": true});
            let pod = json!({"annotations": annotations, "labels": {"pod-template-hash": "5d"}, "ownerReferences": [owner]});
            let found = Subscriptions::of(&serde_json::from_value(pod).unwrap(), "main");
            assert_eq!(found.map_err(drop), expect, "{annotations}");
        }
    }
}
