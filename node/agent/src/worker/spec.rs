//! New versions of a pod's spec: other images, more containers, other resources, a deadline.

use super::{Slot, Worker};
use crate::heartbeat;
use crate::pod::Now;
use crate::pod::bound::BoundPod;
use crate::pod::resources::Requests;
use crate::pod::state::EndCause;
use euston_client::{EventType, revision_of};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// How often a deferred resize is retried, since other pods may have left.
const RESIZE_RETRY: Duration = Duration::from_secs(5);

/// A resize that is deferred or infeasible.
pub(super) struct Deferred {
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// When to ask again; never if the node is too small.
    until: Option<Duration>,
}

/// When a pod is to be gone, and the time it was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Deletion {
    at: Timestamp,
    grace: Duration,
}

impl Deletion {
    fn of(meta: &ObjectMeta) -> Option<Self> {
        let grace = meta.deletion_grace_period_seconds.unwrap_or(0).max(0);
        Some(Self {
            at: meta.deletion_timestamp.as_ref()?.0,
            grace: Duration::from_secs(grace.unsigned_abs()),
        })
    }

    /// The remaining grace period of a pod that was deleted before this agent started. The
    /// timestamp comes from the API server's clock, so it is used only in this case: clock skew
    /// must not shorten other grace periods.
    fn left(self, now: Now) -> Duration {
        let left = Duration::try_from(self.at.duration_since(now.wall)).unwrap_or_default();
        self.grace.min(left + Duration::from_secs(1))
    }
}

impl Worker {
    /// Takes the pod as the API has it now.
    pub(super) fn take_pod(&mut self, pod: Arc<BoundPod>) {
        let now = self.context.clock.now();
        if let Some(deletion) = Deletion::of(&pod.metadata)
            && self.deletion != Some(deletion)
        {
            let grace = match self.reported {
                Some(_) => deletion.grace,
                None => deletion.left(now),
            };
            self.observed.end(EndCause::Deleted, grace, now);
            self.deletion = Some(deletion);
        }
        let changed = pod.metadata.generation != self.pod.metadata.generation;
        // A recovery has brought back an earlier version of the pod, with an earlier status.
        let is_older = revision_of(&pod.metadata) < revision_of(&self.pod.metadata);
        pod.drop_status();
        if !self.pod.is_alike(&pod) {
            self.context.volumes.update(&self.id.uid, &pod);
        }
        if !Arc::ptr_eq(&self.pod, &pod) {
            heartbeat::follow(
                &self.context.heartbeat,
                &self.context.config,
                &self.id,
                &pod,
            );
        }
        self.pod = pod;
        if is_older || self.is_overruled() {
            // Report the status again.
            self.reported = None;
        }
        if changed {
            self.take_spec(now);
        }
    }

    /// Whether the servers marked the pod not ready after missing heartbeats, while this node
    /// considers it ready.
    fn is_overruled(&self) -> bool {
        let mut ours = self.conditions.iter();
        self.pod.is_missed() && ours.any(|condition| condition.is_true("Ready"))
    }

    /// Asks again for resources that did not fit; returns when that is due next.
    pub(super) fn retry_resize(&mut self, now: Now) -> Option<Duration> {
        let until = self.deferred.as_ref()?.until?;
        if now.mono >= until {
            self.take_spec(now);
        }
        self.deferred.as_ref()?.until
    }

    /// Adopts the spec as the desired state. New resources apply only if they fit on the node.
    fn take_spec(&mut self, now: Now) {
        let mut desire = self.pod.desire();
        let known = self.desire.containers.iter();
        let resized = known
            .clone()
            .zip(&desire.containers)
            .any(|(old, new)| old.resources.wanted != new.resources.wanted);
        let before = self.deferred.take();
        if resized {
            match self
                .context
                .allocations
                .resize(&self.id.uid, Requests::of(self.pod.spec()))
            {
                Ok(()) => {
                    self.event(
                        EventType::Normal,
                        "ResizeStarted",
                        "Pod resize started: the node has the resources",
                    );
                }
                Err(rejection) => {
                    let containers = &mut Arc::make_mut(&mut desire).containers;
                    for (old, new) in known.zip(containers) {
                        new.resources = old.resources.clone();
                    }
                    let is_new = before
                        .as_ref()
                        .is_none_or(|before| before.reason != rejection.reason);
                    if is_new {
                        let reason = format!("Resize{}", rejection.reason);
                        self.event(EventType::Warning, &reason, rejection.message.clone());
                    }
                    self.deferred = Some(Deferred {
                        reason: rejection.reason,
                        message: rejection.message,
                        until: rejection.may_change.then(|| now.mono + RESIZE_RETRY),
                    });
                }
            }
        }
        self.observed.grow(&desire);
        self.slots
            .resize_with(self.observed.containers.len(), Slot::default);
        self.desire = desire;
        self.publish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    #[test]
    fn a_deletion_from_before_leaves_what_is_left_of_it() {
        let now = Now::at(100);
        for (ends_in, grace, left) in [(30, 30, 30), (10, 30, 11), (-60, 30, 1), (90, 30, 30)] {
            let at = Timestamp::from_second(now.wall.as_second() + ends_in).unwrap();
            let pod = json!({"metadata": {"deletionTimestamp": at.to_string(),
                "deletionGracePeriodSeconds": grace}});
            let pod: Pod = serde_json::from_value(pod).unwrap();
            let deletion = Deletion::of(&pod.metadata).unwrap();
            assert_eq!(deletion.left(now).as_secs(), left, "{ends_in}");
        }
        assert_eq!(Deletion::of(&ObjectMeta::default()), None);
    }
}
