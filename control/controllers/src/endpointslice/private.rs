//! Computes the annotation [`PRIVATE`] of an application's slices. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::labels::ENDPOINT_SLICE_MANAGED_BY;
use euston_api::release::{PRIVATE, RELEASE};
use euston_release::{AUTHENTICATION, Exposure, is_private};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use serde_json::json;

use super::plan::MANAGER;
use crate::pods;

/// Without pods the slices stay private, because a warm standby may still respond.
pub(super) fn annotation(selected: &[Arc<Pod>], existing: &[Arc<EndpointSlice>]) -> Option<String> {
    let mut running = Vec::from_iter(selected.iter().filter(|pod| !pods::is_finished(pod)));
    let is_private = match running.is_empty() {
        false => running.iter().any(|pod| is_private(&pod.metadata)),
        true => (existing
            .iter()
            .flat_map(|slice| &slice.metadata.annotations))
        .any(|all| all.contains_key(PRIVATE)),
    };
    if !is_private {
        return None;
    }
    running.sort_by_key(|pod| (&pod.metadata.creation_timestamp, &pod.metadata.name));
    let releases = Vec::from_iter(running.iter().map(|pod| {
        let text = pod.metadata.annotations.as_ref()?.get(RELEASE)?;
        serde_json::from_str::<Exposure>(text).ok()
    }));
    let by_key = AUTHENTICATION.into_iter().filter_map(|key| {
        let values = releases
            .iter()
            .map(|one| Some(one.as_ref()?.gateway.get(key)?.as_str()));
        let pods = Vec::from_iter(values.zip(running.iter().map(|pod| &***pod)));
        let is_mixed = pods.windows(2).any(|pair| pair[0].0 != pair[1].0);
        is_mixed.then(|| (key, withheld(&pods)))
    });
    Some(json!(BTreeMap::from_iter(by_key)).to_string())
}

/// Whether each slice that has the annotation has its present value.
pub(super) fn is_current(selected: &[Arc<Pod>], existing: &[Arc<EndpointSlice>]) -> bool {
    let wanted = annotation(selected, existing);
    let own = existing.iter().filter(|slice| {
        slice
            .labels()
            .get(ENDPOINT_SLICE_MANAGED_BY)
            .is_some_and(|manager| manager == MANAGER)
    });
    own.filter_map(|slice| slice.annotations().get(PRIVATE))
        .all(|value| Some(value) == wanted.as_ref())
}

/// `all` has each pod's value of one key, the oldest pod first.
///
/// A value that was set with kubectl, or whose release does not serve yet, applies to the oldest release that does.
fn withheld<'a>(all: &[(Option<&'a str>, &'a Pod)]) -> BTreeMap<&'a str, Vec<&'a str>> {
    let except = |allowed: Option<&str>| {
        let others = all
            .iter()
            .filter(|(value, _)| value.is_some() && *value != allowed);
        Vec::from_iter(others.filter_map(|(_, pod)| pod.status.as_ref()?.pod_ip.as_deref()))
    };
    let serving = all.iter().filter(|(_, pod)| pods::is_ready(pod));
    let mut values = serving
        .chain(all.first())
        .map(|(value, _)| *value)
        .peekable();
    let mut by_value = BTreeMap::from([("", except(values.peek().copied().flatten()))]);
    for value in values.flatten() {
        by_value.entry(value).or_insert_with(|| except(Some(value)));
    }
    by_value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_withheld_from_the_authentication_of_another_release() {
        let key = AUTHENTICATION[0];
        for (given, expected) in [
            ([("a", "True"), ("a", "False")], json!(null)),
            (
                [("a", "True"), ("b", "True")],
                json!({"": ["1"], "a": ["1"], "b": ["0"]}),
            ),
            (
                [("a", "True"), ("b", "False")],
                json!({"": ["1"], "a": ["1"]}),
            ),
            (
                [("a", "False"), ("b", "True")],
                json!({"": ["0"], "a": ["1"], "b": ["0"]}),
            ),
            ([("", "True"), ("b", "True")], json!({"": ["1"], "b": []})),
        ] {
            let pods = given.iter().enumerate().rev().map(|(at, (value, ready))| {
                let release = if value.is_empty() { json!({}) } else { json!({"gateway": {key: value}}) };
                let pod = json!({
                    "metadata": {"name": at.to_string(), "annotations": {RELEASE: release.to_string()}},
                    "status": {"phase": "Running", "podIP": at.to_string(), "conditions": [{"type": "Ready", "status": ready}]},
                });
                Arc::new(serde_json::from_value(pod).unwrap())
            });
            let text = annotation(&Vec::from_iter(pods), &[]).unwrap();
            assert_eq!(
                text.parse::<serde_json::Value>().unwrap()[key],
                expected,
                "{given:?}"
            );
        }
    }
}
