//! Resets the `DisruptionTarget` condition of pods whose eviction was allowed but never carried
//! out. Other components, such as a Job's failure policy, act on that condition.

use std::sync::Arc;
use std::time::Duration;

use euston_api::time::whole_seconds;
use euston_client::{Api, Next, ObjectKey, WorkQueue};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::pods;
use crate::run::{Reconcile, run_controller};

/// Pods written at once.
const WORKERS: usize = 2;

/// The condition is stale if the pod is not terminating after this long, as in Kubernetes.
const STALE_AFTER: Duration = Duration::from_secs(2 * 60);

const TARGET: &str = "DisruptionTarget";

struct Controller {
    shared: Arc<Shared>,
}

pub(super) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let clock = shared.clock;
        move |delta| {
            if let Some(pod) = delta.new
                && let Some(left) = left(pod, clock.now())
            {
                queue.add_after(ObjectKey::of(&pod.metadata), left);
            }
        }
    });
    let controller = Controller {
        shared: shared.clone(),
    };
    run_controller("stale-disruption", queue, WORKERS, &shared, controller).await;
}

/// The time until the condition is stale. `None` if it is not set or the pod is no longer active.
fn left(pod: &Pod, now: Timestamp) -> Option<Duration> {
    let target = pods::condition(pod, TARGET).filter(|target| target.status == "True")?;
    let since = target.last_transition_time.as_ref()?.0;
    let passed = crate::clock::waited(since, now);
    pods::is_active(pod).then(|| STALE_AFTER.saturating_sub(passed))
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let now = self.shared.clock.now();
        let Some(pod) = self.shared.informers.pods.get_key(key) else {
            return Ok(Next::Done);
        };
        match left(&pod, now) {
            None => return Ok(Next::Done),
            Some(left) if !left.is_zero() => return Ok(Next::After(left)),
            Some(_) => {}
        }
        let api: Api<Pod> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let patch = json!({"metadata": {"uid": pod.metadata.uid}, "status": {"conditions": [{
            "type": TARGET, "status": "False", "lastTransitionTime": whole_seconds(now),
        }]}});
        let patched = api
            .patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(patch))
            .await;
        unless_gone(patched)
            .attempting(|| format!("clear the DisruptionTarget condition of pod {key}"))?;
        Ok(Next::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::{at, pod};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    #[test]
    fn the_word_holds_for_two_minutes() {
        for (status, ending, second, expect) in [
            ("True", false, 10, Some(120)),
            ("True", false, 70, Some(60)),
            ("True", false, 500, Some(0)),
            ("True", true, 500, None),
            ("False", false, 500, None),
        ] {
            let mut pod = pod("a", true);
            pod.metadata.deletion_timestamp = ending.then(|| Time(at(0)));
            let conditions = pod.status.as_mut().unwrap().conditions.as_mut().unwrap();
            let mut target = conditions[0].clone();
            target.type_ = TARGET.into();
            target.status = status.into();
            target.last_transition_time = Some(Time(at(10)));
            conditions.push(target);
            let left = left(&pod, at(second));
            assert_eq!(
                left.map(|left| left.as_secs()),
                expect,
                "{status} {ending} {second}"
            );
        }
    }
}
