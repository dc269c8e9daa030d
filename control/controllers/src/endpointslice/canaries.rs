//! Withholds requests from pods whose rollout check has not passed; see [`euston_api::canary`]. Does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::canary::{ROLLOUT_CHECK, Reason, STATE};
use euston_api::owners;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::Endpoint;

use crate::{canary, pods};

/// The rollout checks among the pods of one Service.
#[derive(Debug, Default)]
pub(super) struct Canaries<'a> {
    /// The value of [`euston_api::canary::SLICE`].
    pub(super) annotation: Option<String>,
    /// By ReplicaSet: whether its pods get a share of the requests, or none.
    held_back: BTreeMap<&'a str, bool>,
}

/// The annotations of a ReplicaSet that its Services' slices depend on.
pub(super) fn inputs(rs: &ReplicaSet) -> [Option<&str>; 2] {
    let annotations = rs.metadata.annotations.as_ref();
    [ROLLOUT_CHECK, STATE].map(|name| annotations?.get(name).map(String::as_str))
}

fn replica_set_of(pod: &Pod) -> Option<&str> {
    let owner = owners::controller_of(&pod.metadata)?;
    (owner.kind == "ReplicaSet").then_some(owner.name.as_str())
}

impl<'a> Canaries<'a> {
    /// A Service has one check at a time. If it selects the pods of several Deployments, the first by name gets the requests.
    pub(super) fn among(
        selected: &'a [Arc<Pod>],
        find: impl Fn(&str) -> Option<Arc<ReplicaSet>>,
    ) -> Self {
        let mut sets = BTreeMap::new();
        for name in selected.iter().filter_map(|pod| replica_set_of(pod)) {
            sets.entry(name).or_insert_with(|| find(name));
        }
        let mut found = Self::default();
        for (name, rs) in sets {
            let Some(rs) = rs.filter(|rs| inputs(rs)[0] == Some("true")) else {
                continue;
            };
            let id = found.annotation.get_or_insert_default();
            if let Some(state) = canary::state(&rs).filter(|state| !state.reason.is_accepted()) {
                let has_share = state.reason == Reason::Checking && id.is_empty();
                if has_share {
                    *id = state.id(name);
                }
                found.held_back.insert(name, has_share);
            }
        }
        let is_other_ready = |pod: &Arc<Pod>| {
            found.share_of(pod).is_none() && pods::is_ready(pod) && !pods::is_terminating(pod)
        };
        // An unchecked pod is better than none.
        if !found.held_back.is_empty() && !selected.iter().any(is_other_ready) {
            found.held_back.clear();
        }
        found
    }

    fn share_of(&self, pod: &Pod) -> Option<bool> {
        self.held_back.get(replica_set_of(pod)?).copied()
    }

    /// Marks a canary as serving but not ready, and a pod of a failed or superseded check as neither.
    pub(super) fn hold_back(&self, pod: &Pod, endpoint: &mut Endpoint) {
        if let Some(has_share) = self.share_of(pod)
            && let Some(conditions) = &mut endpoint.conditions
        {
            conditions.ready = Some(false);
            conditions.serving = conditions.serving.map(|serving| serving && has_share);
            endpoint.hints = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::pod;
    use serde_json::json;

    /// Each pod is ready, and has a ReplicaSet that is named after the reason of its check. Returns the annotation, and
    /// (ready, serving) of each endpoint.
    fn published(reasons: &[&str]) -> (Option<String>, Vec<(bool, bool)>) {
        let owned = |reason: &&str| {
            let owner = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": reason, "uid": "u", "controller": true}]);
            let mut pod = pod("p", true);
            pod.metadata.owner_references = serde_json::from_value(owner).unwrap();
            Arc::new(pod)
        };
        let selected: Vec<_> = reasons.iter().map(owned).collect();
        let canaries = Canaries::among(&selected, |reason| {
            let state = json!({"revision": 2, "stable": "a", "reason": reason, "message": ""});
            let mut rs = ReplicaSet::default();
            let annotations = json!({(ROLLOUT_CHECK): "true", (STATE): state.to_string()});
            rs.metadata.annotations = serde_json::from_value(annotations).unwrap();
            (reason != "unchecked").then(|| Arc::new(rs))
        });
        let conditions = |pod: &Arc<Pod>| {
            let endpoint = json!({"addresses": [], "conditions": {"ready": true, "serving": true}});
            let mut endpoint = serde_json::from_value(endpoint).unwrap();
            canaries.hold_back(pod, &mut endpoint);
            let conditions = endpoint.conditions.unwrap();
            (conditions.ready.unwrap(), conditions.serving.unwrap())
        };
        let conditions = selected.iter().map(conditions).collect();
        (canaries.annotation, conditions)
    }

    #[test]
    fn only_accepted_pods_are_ready_unless_there_are_none() {
        let (full, share, none) = ((true, true), (false, true), (false, false));
        for (reasons, annotation, expect) in [
            (&["unchecked"][..], None, &[full][..]),
            (&["Passed", "NoTraffic"], Some(""), &[full, full]),
            (
                &["unchecked", "Checking", "Superseded"],
                Some("Checking/2"),
                &[full, share, none],
            ),
            (&["Passed", "RolledBack"], Some(""), &[full, none]),
            (&["Checking"], Some("Checking/2"), &[full]),
        ] {
            let (found, conditions) = published(reasons);
            assert_eq!((found.as_deref(), &conditions[..]), (annotation, expect));
        }
    }
}
