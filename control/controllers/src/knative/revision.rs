//! The status of a revision. Pure.

use std::sync::Arc;

use euston_api::scaling::REPLICAS_AWAKE;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::conditions::{ACTIVE, Verdict, is_ready, pull_error, sum_up};
use super::kinds::{Revision, RevisionStatus};

/// The conditions that make a revision ready.
const CONTAINERS: &str = "ContainerHealthy";
const RESOURCES: &str = "ResourcesAvailable";

/// The state of a revision's objects.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) deployment: Option<Arc<Deployment>>,
    /// Needed only until the revision is ready, and while none is available.
    pub(super) pods: Vec<Arc<Pod>>,
    /// Why its images have no digests yet.
    pub(super) unresolved: Option<Verdict>,
    /// Why one of its objects cannot be written.
    pub(super) refused: Option<Verdict>,
}

/// The error that keeps a container of the pod from starting.
pub(super) fn waiting_error(pod: &Pod) -> Option<Verdict> {
    let status = pod.status.as_ref()?;
    let statuses = [&status.init_container_statuses, &status.container_statuses];
    let statuses = statuses.into_iter().flatten().flatten();
    statuses
        .filter_map(|status| status.state.as_ref()?.waiting.as_ref())
        .find_map(|waiting| {
            let reason = waiting.reason.clone()?;
            let passes = matches!(reason.as_str(), "ContainerCreating" | "PodInitializing");
            (!passes).then(|| Verdict::No(reason, waiting.message.clone().unwrap_or_default()))
        })
}

/// The conditions and replica counts. A revision that was ready stays ready, also without pods.
pub(super) fn status(
    revision: &Revision,
    initial_scale: u32,
    observed: Observed,
    now: &Time,
) -> RevisionStatus {
    let deployment = observed.deployment.as_deref();
    let before = revision
        .status
        .as_ref()
        .map(|status| &status.conditions[..]);
    let before = before.unwrap_or_default();
    let desired = deployment
        .and_then(|one| one.spec.replicas)
        .unwrap_or_default();
    let found = deployment.and_then(|one| one.status.as_ref());
    let available = found
        .and_then(|status| status.available_replicas)
        .unwrap_or_default();
    let failed = found
        .into_iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let failed = failed
        .filter(|one| {
            let said = (one.type_.as_deref(), one.status.as_deref());
            said == (Some("Progressing"), Some("False"))
                || said == (Some("ReplicaFailure"), Some("True"))
        })
        .map(|one| {
            let part = |text: &Option<String>| text.clone().unwrap_or_default();
            (part(&one.reason), part(&one.message))
        })
        .next();
    let asks_for_none = deployment.is_some() && initial_scale == 0;
    let waits = || Verdict::not_yet("Deploying", "its first pod is not ready yet");
    let (resources, containers) = if is_ready(before) {
        (Verdict::Yes, Verdict::Yes)
    } else if deployment.is_none() || observed.refused.is_some() {
        (
            observed.refused.unwrap_or_else(waits),
            observed.unresolved.unwrap_or_else(waits),
        )
    } else if available > 0 || asks_for_none {
        (Verdict::Yes, Verdict::Yes)
    } else if desired == 0 {
        // A revision at zero replicas keeps its previous conditions. One that was scaled to zero
        // had pods, even if this controller never saw them.
        let is_asleep = deployment.is_some_and(|one| {
            let annotations = one.metadata.annotations.as_ref();
            annotations.is_some_and(|all| all.contains_key(REPLICAS_AWAKE))
        });
        let then = |kind| match Verdict::of(before, kind, "Deploying") {
            Verdict::NotYet(..) if is_asleep => Verdict::Yes,
            known => known,
        };
        (then(RESOURCES), then(CONTAINERS))
    } else {
        let error = observed.pods.iter().find_map(|pod| waiting_error(pod));
        (
            failed.map_or_else(waits, |(reason, message)| Verdict::No(reason, message)),
            error.unwrap_or_else(waits),
        )
    };
    let errors = observed.pods.iter().filter_map(|pod| waiting_error(pod));
    // The error stays at zero replicas, until a pod runs again.
    let earlier = Verdict::of(before, ACTIVE, "");
    let unpullable = errors.chain([earlier]).find_map(pull_error);
    let active = if let Some(error) = unpullable.filter(|_| available == 0) {
        error
    } else if desired > 0 {
        Verdict::Yes
    } else {
        Verdict::no("NoTraffic", "The target is not receiving traffic.")
    };
    RevisionStatus {
        observed_generation: revision.generation(),
        conditions: sum_up(
            before,
            &[(CONTAINERS, containers), (RESOURCES, resources)],
            &[(ACTIVE, active)],
            now,
        ),
        actual_replicas: available,
        desired_replicas: desired,
        ..RevisionStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;
    use serde_json::json;

    fn observed(deployment: Deployment, pods: &[Arc<Pod>]) -> Observed {
        Observed {
            deployment: Some(Arc::new(deployment)),
            pods: pods.to_vec(),
            ..Observed::default()
        }
    }

    #[test]
    fn it_is_ready_with_its_first_pod_and_stays_so() {
        let now = Time(Timestamp::UNIX_EPOCH);
        let deployment = |replicas: i32, available: i32| -> Deployment {
            let spec = json!({"replicas": replicas, "selector": {}, "template": {}});
            serde_json::from_value(
                json!({"metadata": {}, "spec": spec, "status": {"availableReplicas": available}}),
            )
            .unwrap()
        };
        let waiting = |reason: &str| -> Arc<Pod> {
            let state = json!({"waiting": {"reason": reason, "message": "why"}});
            let status = json!({"name": "a", "state": state, "image": "", "imageID": "", "ready": false, "restartCount": 0});
            Arc::new(
                serde_json::from_value(
                    json!({"metadata": {}, "status": {"containerStatuses": [status]}}),
                )
                .unwrap(),
            )
        };
        let given = Revision::new(Default::default(), Default::default());
        let ready = |status: &RevisionStatus| {
            let one = status
                .conditions
                .iter()
                .find(|one| one.kind == "Ready")
                .unwrap();
            (one.status.clone(), one.reason.clone().unwrap_or_default())
        };
        let check = |revision: &Revision,
                     (replicas, available),
                     pods: &[Arc<Pod>],
                     expect: (&str, &str)| {
            let status = status(
                revision,
                1,
                observed(deployment(replicas, available), pods),
                &now,
            );
            assert_eq!(ready(&status), (expect.0.to_owned(), expect.1.to_owned()));
            revision.with_status(status)
        };
        check(
            &given,
            (1, 0),
            &[waiting("ContainerCreating")],
            ("Unknown", "Deploying"),
        );
        let broken = check(
            &given,
            (1, 0),
            &[waiting("ImagePullBackOff")],
            ("False", "ImagePullBackOff"),
        );
        // Scaling down a broken revision does not clear its error.
        check(&broken, (0, 0), &[], ("False", "ImagePullBackOff"));
        let mut slept = deployment(0, 0);
        let note = (REPLICAS_AWAKE.to_owned(), "1".to_owned());
        slept.metadata.annotations = Some([note].into());
        for (before, expect) in [(&given, "True"), (&broken, "False")] {
            assert_eq!(
                ready(&status(before, 1, observed(slept.clone(), &[]), &now)).0,
                expect
            );
        }
        let fine = check(&broken, (1, 1), &[], ("True", ""));
        check(&fine, (0, 0), &[], ("True", ""));
        // Requests stay with a revision that has lost its image, and its Configuration reports the error.
        let lost = check(&fine, (1, 0), &[waiting("ErrImagePull")], ("True", ""));
        let lost = check(&lost, (0, 0), &[], ("True", ""));
        assert_eq!(lost.health(), Verdict::no("ErrImagePull", "why"));
        let restored = check(&lost, (1, 1), &[], ("True", ""));
        assert_eq!(restored.health(), Verdict::Yes);
        let without_pods = status(&given, 0, observed(deployment(0, 0), &[]), &now);
        assert_eq!(ready(&without_pods).0, "True");
        let conflict = Observed {
            refused: Some(Verdict::no("NotOwned", "")),
            ..observed(deployment(1, 1), &[])
        };
        assert_eq!(ready(&status(&given, 1, conflict, &now)).1, "NotOwned");
    }
}
