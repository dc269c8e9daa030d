//! The grace period of a pod that is scaled away.

use crate::deployment::DESIRED_REPLICAS;
use euston_api::scaling::SCALE_TO_ZERO;
use euston_knative::template::REQUEST_TIMEOUT;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The API's default. Any other grace period was chosen, and is kept.
const GRACE_DEFAULT: u32 = 30;
/// The request timeout that nodes apply by default, and the longest that they accept.
const TIMEOUT_DEFAULT: u32 = 600;
const TIMEOUT_MAX: u32 = 86_400;
/// A pod still gets requests while Services learn of its deletion.
const WITHDRAWAL: u32 = 5;

/// The seconds that let a pod's requests finish, or `None` for its own grace period. A pod without requests ends at once.
pub(super) fn seconds(set: &ReplicaSet) -> Option<u32> {
    // Cached pods lack their annotations.
    let pod = set.spec.template.as_ref()?;
    let get = |meta: &ObjectMeta, name: &str| meta.annotations.as_ref()?.get(name).cloned();
    // A rollout may wait for the old pods, which one event stream would then hold up.
    let desired = get(&set.metadata, DESIRED_REPLICAS).and_then(|text| text.parse::<i32>().ok());
    let own = pod.spec.as_ref()?.termination_grace_period_seconds;
    if desired > set.spec.replicas || own != Some(GRACE_DEFAULT.into()) {
        return None;
    }
    let timeout = match get(pod.metadata.as_ref()?, REQUEST_TIMEOUT) {
        Some(text) => text.parse().ok()?,
        None => get(&set.metadata, SCALE_TO_ZERO).map(|_| TIMEOUT_DEFAULT)?,
    };
    Some(GRACE_DEFAULT.max(TIMEOUT_MAX.min(timeout) + WITHDRAWAL))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_pod_that_is_scaled_away_gets_its_request_timeout() {
        let long = || json!({REQUEST_TIMEOUT: "300"});
        for (of_set, of_pod, own, expect) in [
            (json!({DESIRED_REPLICAS: "1"}), long(), 30, Some(305)),
            (json!({SCALE_TO_ZERO: "60s"}), json!({}), 30, Some(605)),
            (json!({}), json!({REQUEST_TIMEOUT: "1"}), 30, Some(30)),
            (json!({DESIRED_REPLICAS: "2"}), long(), 30, None),
            (json!({}), long(), 5, None),
            (json!({}), json!({}), 30, None),
        ] {
            let pod = json!({"metadata": {"annotations": of_pod}, "spec": {"containers": [], "terminationGracePeriodSeconds": own}});
            let set = json!({"metadata": {"annotations": of_set}, "spec": {"replicas": 1, "selector": {}, "template": pod}});
            let got = seconds(&from_value(set).unwrap());
            assert_eq!(got, expect, "{of_set} {of_pod} {own}");
        }
    }
}
