//! The resources that a pod holds during an in-place resize (KEP-1287).

use k8s_openapi::api::core::v1::Pod;
use std::borrow::Cow;

/// If the resize is infeasible, returns the pod with its allocated resources as requests. Otherwise
/// the requests in the spec count, because the node may grant them at any time.
pub(crate) fn settled(pod: &Pod) -> Cow<'_, Pod> {
    let status = pod.status.as_ref();
    let mut conditions = status.iter().flat_map(|s| s.conditions.iter().flatten());
    let infeasible = conditions.any(|condition| {
        condition.type_ == "PodResizePending" && condition.reason.as_deref() == Some("Infeasible")
    });
    if !infeasible {
        return Cow::Borrowed(pod);
    }
    let mut settled = pod.clone();
    let containers = settled.spec.iter_mut().flat_map(|s| &mut s.containers);
    for container in containers {
        let statuses = status
            .iter()
            .flat_map(|s| s.container_statuses.iter().flatten());
        let given = statuses
            .filter(|status| status.name == container.name)
            .find_map(|status| status.allocated_resources.as_ref());
        if let (Some(given), Some(resources)) = (given, &mut container.resources) {
            resources.requests = Some(given.clone());
        }
    }
    Cow::Owned(settled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_can_never_be_given_is_not_counted() {
        for (reason, expect) in [("Infeasible", "1"), ("Deferred", "999")] {
            let pod: Pod = serde_json::from_value(json!({
                "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "999"}}}]},
                "status": {
                    "conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}],
                    "containerStatuses": [{"name": "c", "image": "", "imageID": "", "ready": true,
                        "restartCount": 0, "allocatedResources": {"cpu": "1"}}],
                },
            }))
            .unwrap();
            let settled = settled(&pod).into_owned();
            let resources = settled.spec.unwrap().containers[0]
                .resources
                .clone()
                .unwrap();
            assert_eq!(resources.requests.unwrap()["cpu"].0, expect, "{reason}");
        }
    }
}
