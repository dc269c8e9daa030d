//! Plans the replicas to create and delete, and the status. Does no I/O.
//!
//! Follows `pkg/controller/statefulset/stateful_set_control.go` of Kubernetes, with one difference:
//! an outdated replica that is not ready is replaced out of order. A rollout of a template that
//! never becomes ready can therefore be fixed by another update, which Kubernetes does not allow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::int_or_percent::scaled;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};
use k8s_openapi::api::core::v1::Pod;

use super::identity;
use crate::podcontrol::{is_crowded, room};
use crate::pods::{self, Availability};

/// How long an outdated replica that has stopped being ready keeps its place in the order of an update.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// The input of a plan.
pub(super) struct View<'a> {
    pub(super) set: &'a StatefulSet,
    /// The pods that the set owns.
    pub(super) pods: &'a [Arc<Pod>],
    /// Whether a pod's deletion was requested but is not in the cache yet.
    pub(super) is_doomed: &'a (dyn Fn(&Pod) -> bool + Sync),
    /// Name of the revision that replicas below the partition have.
    pub(super) current: &'a str,
    /// Name of the revision that all others are to have.
    pub(super) update: &'a str,
    pub(super) now: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Ordinals to create, in this order.
    pub(super) create: Vec<i32>,
    pub(super) delete: Vec<Arc<Pod>>,
    /// More replicas are needed, but too many are already unscheduled.
    pub(super) is_crowded: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    /// In a terminal phase.
    Finished,
    /// Terminating. No other pod may use its name and data until it is gone.
    Ending,
    Unready,
    /// Ready, but not for long enough.
    Settling,
    Available,
}

impl View<'_> {
    fn health(&self, pod: &Pod) -> Health {
        let min_ready = self.set.spec.min_ready_seconds.unwrap_or_default();
        if pods::is_terminating(pod) || (self.is_doomed)(pod) {
            Health::Ending
        } else if pods::is_finished(pod) {
            Health::Finished
        } else if pods::phase(pod) != "Running" || !pods::is_ready(pod) {
            Health::Unready
        } else if pods::availability(pod, min_ready, self.now) == Availability::Yes {
            Health::Available
        } else {
            Health::Settling
        }
    }

    fn is_ordered(&self) -> bool {
        self.set.spec.pod_management_policy.as_deref() != Some("Parallel")
    }

    /// The lowest ordinal that is updated automatically. `None` for the `OnDelete` strategy.
    fn updated_from(&self) -> Option<i32> {
        let strategy = self.set.spec.update_strategy.as_ref();
        if strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete") {
            return None;
        }
        let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
        let partition = rolling.and_then(|r| r.partition).unwrap_or_default();
        Some(identity::ordinals(self.set).start.saturating_add(partition))
    }

    fn max_unavailable(&self) -> usize {
        let strategy = self.set.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
        let replicas = self.set.spec.replicas.unwrap_or(1);
        let most = rolling
            .and_then(|r| r.max_unavailable.as_ref())
            .and_then(|most| scaled(most, replicas, false));
        // A percentage may round down to 0, which would block the update.
        usize::try_from(most.unwrap_or(1))
            .unwrap_or_default()
            .max(1)
    }

    fn is_outdated(&self, ordinal: i32, pod: &Pod) -> bool {
        self.updated_from().is_some_and(|from| ordinal >= from)
            && identity::revision(pod) != Some(self.update)
    }

    /// The time that is left for a replica of the current revision that became unready while all its containers kept running.
    fn recovery(&self, pod: &Pod) -> Option<Duration> {
        let ready = pods::condition(pod, "Ready").filter(|ready| ready.status != "True")?;
        let since = ready.last_transition_time.as_ref()?.0;
        let status = pod.status.as_ref()?;
        // The cache omits these while no container has stopped.
        let mut containers = status.container_statuses.iter().flatten();
        let was_ready = status.start_time.as_ref()?.0 < since
            && containers.all(|container| {
                let running = container.state.as_ref().and_then(|s| s.running.as_ref());
                let started = running.and_then(|running| running.started_at.as_ref());
                started.is_some_and(|started| started.0 < since)
            });
        let left = RECOVERY_MAX.saturating_sub(crate::clock::waited(since, self.now));
        let is_outdated =
            identity::revision(pod) == Some(self.current) && self.current != self.update;
        (was_ready && is_outdated && !left.is_zero()).then_some(left)
    }
}

/// Whether the replica of that ordinal is made from the current revision, not from the new one.
pub(super) fn is_held_back(view: &View<'_>, ordinal: i32) -> bool {
    view.updated_from().is_some_and(|from| ordinal < from)
}

/// Plans the next writes. With `OrderedReady`, that is one step at a time.
pub(super) fn plan(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    if view.set.metadata.deletion_timestamp.is_some() {
        return plan;
    }
    let wanted = identity::ordinals(view.set);
    let (mut replicas, mut leaving) = (BTreeMap::new(), BTreeMap::new());
    for pod in view.pods {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        if let Some(ordinal) = identity::ordinal(view.set, name) {
            let side = if wanted.contains(&ordinal) {
                &mut replicas
            } else {
                &mut leaving
            };
            side.insert(ordinal, (pod, view.health(pod)));
        }
    }
    let ordered = view.is_ordered();
    let mut unavailable = 0;
    let room = room(view.pods);
    for ordinal in wanted {
        let Some((pod, health)) = replicas.get(&ordinal) else {
            if plan.create.len() >= room {
                // Stop scanning. There may be billions more ordinals, all of them missing.
                plan.is_crowded = is_crowded(view.pods);
                unavailable = usize::MAX;
                break;
            }
            plan.create.push(ordinal);
            unavailable += 1;
            if ordered {
                return plan;
            }
            continue;
        };
        if *health == Health::Available {
            continue;
        }
        unavailable += 1;
        let is_broken = *health == Health::Unready
            && view.is_outdated(ordinal, pod)
            && view.recovery(pod).is_none();
        if *health == Health::Finished || is_broken {
            plan.delete.push((*pod).clone());
        }
        if ordered {
            return plan;
        }
    }
    if !scale_down(&leaving, ordered, &mut plan) {
        return plan;
    }
    let budget = view.max_unavailable().saturating_sub(unavailable);
    // The highest ordinals first.
    let outdated = replicas.iter().rev().filter(|(ordinal, (pod, health))| {
        *health == Health::Available && view.is_outdated(**ordinal, pod)
    });
    plan.delete
        .extend(outdated.take(budget).map(|(_, (pod, _))| (*pod).clone()));
    plan
}

/// Deletes replicas outside the desired ordinals, highest first. Returns `false` if the rest of the
/// plan must wait.
fn scale_down(
    leaving: &BTreeMap<i32, (&Arc<Pod>, Health)>,
    ordered: bool,
    plan: &mut Plan,
) -> bool {
    let healthy = |health: Health| matches!(health, Health::Available | Health::Finished);
    let first_ailing = leaving
        .iter()
        .find(|(_, (_, health))| !healthy(*health))
        .map(|(ordinal, _)| *ordinal);
    for (ordinal, (pod, health)) in leaving.iter().rev() {
        if !ordered {
            if *health != Health::Ending {
                plan.delete.push((*pod).clone());
            }
            continue;
        }
        // As in Kubernetes, an unhealthy replica is deleted only if no lower surplus replica is
        // unhealthy.
        let may_go =
            *health != Health::Ending && (healthy(*health) || first_ailing == Some(*ordinal));
        if may_go {
            plan.delete.push((*pod).clone());
        }
        return false;
    }
    true
}

/// Computes the status, and the delay until a pod becomes available or is given up without a further event.
pub(super) fn status(
    view: &View<'_>,
    collisions: Option<i32>,
) -> (StatefulSetStatus, Option<Duration>) {
    let min_ready = view.set.spec.min_ready_seconds.unwrap_or_default();
    let mut next: Option<Duration> = None;
    let [mut ready, mut available, mut current, mut updated] = [0; 4];
    for pod in view.pods {
        if pods::phase(pod) == "Running" && pods::is_ready(pod) {
            ready += 1;
            match pods::availability(pod, min_ready, view.now) {
                Availability::Yes => available += 1,
                Availability::In(left) => next = Some(next.map_or(left, |next| next.min(left))),
                Availability::No => {}
            }
        }
        next = next.into_iter().chain(view.recovery(pod)).min();
        if view.health(pod) != Health::Ending {
            current += i32::from(identity::revision(pod) == Some(view.current));
            updated += i32::from(identity::revision(pod) == Some(view.update));
        }
    }
    let replicas = i32::try_from(view.pods.len()).unwrap_or(i32::MAX);
    let wanted = view.set.spec.replicas.unwrap_or(1);
    let is_complete = [replicas, updated, ready].iter().all(|n| *n == wanted);
    let status = StatefulSetStatus {
        replicas,
        ready_replicas: Some(ready),
        available_replicas: Some(available),
        current_replicas: Some(if is_complete { updated } else { current }),
        updated_replicas: Some(updated),
        current_revision: Some(
            if is_complete {
                view.update
            } else {
                view.current
            }
            .to_owned(),
        ),
        update_revision: Some(view.update.to_owned()),
        observed_generation: view.set.metadata.generation,
        collision_count: collisions,
        // Like Kubernetes, this controller sets no conditions and keeps those that others set.
        conditions: view.set.status.as_ref().and_then(|s| s.conditions.clone()),
    };
    (status, next)
}

/// Whether two statuses are equal, treating an absent count as 0.
pub(super) fn same_status(a: &StatefulSetStatus, b: &StatefulSetStatus) -> bool {
    let filled = |s: &StatefulSetStatus| StatefulSetStatus {
        ready_replicas: Some(s.ready_replicas.unwrap_or_default()),
        available_replicas: Some(s.available_replicas.unwrap_or_default()),
        current_replicas: Some(s.current_replicas.unwrap_or_default()),
        updated_replicas: Some(s.updated_replicas.unwrap_or_default()),
        collision_count: Some(s.collision_count.unwrap_or_default()),
        ..s.clone()
    };
    filled(a) == filled(b)
}
