//! Which daemon pods to create and delete now, and what status to report. Pure.
//!
//! Follows `pkg/controller/daemon/{daemon_controller,update}.go` of Kubernetes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::int_or_percent::scaled;
use euston_api::labels::CONTROLLER_REVISION_HASH;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::fit::{Fit, node_of};
use crate::pods::{self, Availability};

/// The input of a plan.
pub(super) struct View<'a> {
    pub(super) set: &'a DaemonSet,
    /// The hash of the newest revision.
    pub(super) hash: &'a str,
    pub(super) nodes: BTreeMap<&'a str, Fit>,
    /// The pods that the set owns.
    pub(super) pods: &'a [Arc<Pod>],
    /// Whether a pod's deletion was requested but is not in the cache yet.
    pub(super) is_doomed: &'a (dyn Fn(&Pod) -> bool + Sync),
    pub(super) now: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Nodes that get a pod.
    pub(super) create: Vec<String>,
    pub(super) delete: Vec<Arc<Pod>>,
}

/// `maxSurge` and `maxUnavailable` as numbers of pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    surge: usize,
    unavailable: usize,
}

/// A node's pods, oldest first.
#[derive(Default)]
struct NodePods<'a> {
    /// The number of terminating pods. No new pod is created until they are gone.
    ending: usize,
    finished: Vec<&'a Arc<Pod>>,
    alive: Vec<&'a Arc<Pod>>,
}

impl View<'_> {
    fn is_updated(&self, pod: &Pod) -> bool {
        let labels = pod.metadata.labels.as_ref();
        labels
            .and_then(|l| l.get(CONTROLLER_REVISION_HASH))
            .map(String::as_str)
            == Some(self.hash)
    }

    fn availability(&self, pod: &Pod) -> Availability {
        let min_ready = self.set.spec.min_ready_seconds.unwrap_or_default();
        pods::availability(pod, min_ready, self.now)
    }

    fn is_available(&self, pod: &Pod) -> bool {
        self.availability(pod) == Availability::Yes
    }

    /// `None` for the `OnDelete` strategy.
    fn bounds(&self) -> Option<Bounds> {
        let strategy = self.set.spec.update_strategy.as_ref();
        if strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete") {
            return None;
        }
        let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
        let wanted = self.nodes.values().filter(|fit| **fit == Fit::Runs).count();
        let wanted = i32::try_from(wanted).unwrap_or(i32::MAX);
        let part = |value: Option<&IntOrString>| {
            let part = value.and_then(|value| scaled(value, wanted, true));
            usize::try_from(part.unwrap_or_default()).unwrap_or_default()
        };
        let surge = part(rolling.and_then(|r| r.max_surge.as_ref()));
        let unavailable = part(rolling.and_then(|r| r.max_unavailable.as_ref()));
        // If both were 0, the update could never start.
        Some(Bounds {
            surge,
            unavailable: if surge == 0 { unavailable.max(1) } else { 0 },
        })
    }

    fn places(&self) -> BTreeMap<&str, NodePods<'_>> {
        let mut places: BTreeMap<&str, NodePods<'_>> = BTreeMap::new();
        for pod in self.pods {
            let Some(node) = node_of(pod) else { continue };
            let place = places.entry(node).or_default();
            if pods::is_terminating(pod) || (self.is_doomed)(pod) {
                place.ending += 1;
            } else if pods::is_finished(pod) {
                place.finished.push(pod);
            } else {
                place.alive.push(pod);
            }
        }
        for place in places.values_mut() {
            place.alive.sort_by_key(|pod| {
                // Prefer a bound pod to an unscheduled one.
                let created = pod.metadata.creation_timestamp.as_ref().map(|t| t.0);
                (pods::node_name(pod).is_none(), created, &pod.metadata.name)
            });
        }
        places
    }
}

pub(super) fn plan(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    if view.set.metadata.deletion_timestamp.is_some() {
        return plan;
    }
    let mut places = view.places();
    let bounds = view.bounds();
    let mut update = Update::default();
    for (node, fit) in &view.nodes {
        let place = places.remove(node).unwrap_or_default();
        plan.delete.extend(place.finished.iter().copied().cloned());
        if *fit == Fit::Refuses {
            plan.delete.extend(place.alive.into_iter().cloned());
            continue;
        }
        let is_free = place.ending == 0 && place.finished.is_empty();
        if place.alive.is_empty() {
            if *fit == Fit::Runs {
                update.unavailable += 1;
                if is_free {
                    plan.create.push((*node).to_owned());
                }
            }
            continue;
        }
        match bounds {
            Some(bounds) if bounds.surge > 0 => {
                surge_on(view, node, *fit, &place, &mut update, &mut plan);
            }
            _ => replace_on(view, *fit, &place, bounds, &mut update, &mut plan),
        }
    }
    // Delete unscheduled pods whose node no longer exists. The pod garbage collector deletes the
    // bound ones.
    let strays = places.into_values().flat_map(|place| place.alive);
    plan.delete
        .extend(strays.filter(|pod| pods::node_name(pod).is_none()).cloned());
    if let Some(bounds) = bounds {
        let budget = bounds.unavailable.saturating_sub(update.unavailable);
        plan.delete
            .extend(update.replaceable.into_iter().take(budget).cloned());
        let budget = bounds.surge.saturating_sub(update.surging);
        plan.create.extend(update.doubled.into_iter().take(budget));
    }
    plan
}

/// The state of a rolling update, collected in one pass over the nodes.
#[derive(Default)]
struct Update<'a> {
    unavailable: usize,
    /// Available old pods, to be deleted as far as `maxUnavailable` allows.
    replaceable: Vec<&'a Arc<Pod>>,
    /// The number of nodes that count against `maxSurge`.
    surging: usize,
    /// Nodes with an available old pod, which get a new pod as far as `maxSurge` allows.
    doubled: Vec<String>,
}

/// Plans one node without surge: the old pod is deleted before the new one is created.
fn replace_on<'a>(
    view: &View<'_>,
    fit: Fit,
    place: &NodePods<'a>,
    bounds: Option<Bounds>,
    update: &mut Update<'a>,
    plan: &mut Plan,
) {
    let mut alive = place.alive.iter().copied();
    let Some(pod) = alive.next() else { return };
    plan.delete.extend(alive.cloned());
    let is_available = view.is_available(pod);
    update.unavailable += usize::from(fit == Fit::Runs && !is_available);
    if bounds.is_none() || view.is_updated(pod) {
        return;
    }
    if is_available {
        update.replaceable.push(pod);
    } else {
        // Deleting an unavailable pod does not reduce availability.
        plan.delete.push(pod.clone());
    }
}

/// Plans one node with surge: the old pod is deleted once the new one is available.
fn surge_on<'a>(
    view: &View<'_>,
    node: &str,
    fit: Fit,
    place: &NodePods<'a>,
    update: &mut Update<'a>,
    plan: &mut Plan,
) {
    let (mut new, mut old) = (None, None);
    for pod in place.alive.iter().copied() {
        let kept = if view.is_updated(pod) {
            &mut new
        } else {
            &mut old
        };
        if kept.is_none() {
            *kept = Some(pod);
        } else {
            plan.delete.push(pod.clone());
        }
    }
    match (old, new) {
        (Some(old), Some(new)) => {
            // Count the surge until the old pod's deletion is observed, because the deletion may
            // fail.
            update.surging += 1;
            if view.is_available(new) || !pods::is_ready(old) {
                plan.delete.push(old.clone());
            }
        }
        (Some(old), None) if fit == Fit::Runs => {
            if place.ending > 0 || !place.finished.is_empty() {
                // A failed new pod is terminating. It counts as surge until it is gone.
                update.surging += 1;
            } else if view.is_available(old) {
                update.doubled.push(node.to_owned());
            } else {
                plan.create.push(node.to_owned());
            }
        }
        // This node gets no new pod, so there is nothing to wait for.
        (Some(old), None) => plan.delete.push(old.clone()),
        _ => {}
    }
}

/// Computes the status, and the delay until a pod becomes available without a further event.
pub(super) fn status(
    view: &View<'_>,
    collisions: Option<i32>,
) -> (DaemonSetStatus, Option<Duration>) {
    let places = view.places();
    let mut status = DaemonSetStatus {
        observed_generation: view.set.metadata.generation,
        collision_count: collisions,
        // Like Kubernetes, this controller sets no conditions and keeps those that others set.
        conditions: view.set.status.as_ref().and_then(|s| s.conditions.clone()),
        ..DaemonSetStatus::default()
    };
    let (mut available, mut updated) = (0, 0);
    let mut next: Option<Duration> = None;
    for (node, fit) in &view.nodes {
        let place = places.get(node);
        let pods = place.map(|place| &place.alive[..]).unwrap_or_default();
        let has_any = place.is_some();
        if *fit != Fit::Runs {
            status.number_misscheduled += i32::from(has_any);
            continue;
        }
        status.desired_number_scheduled += 1;
        status.current_number_scheduled += i32::from(has_any);
        // With two pods, the node counts if either of them does.
        status.number_ready += i32::from(pods.iter().any(|pod| pods::is_ready(pod)));
        available += i32::from(pods.iter().any(|pod| view.is_available(pod)));
        updated += i32::from(pods.first().is_some_and(|pod| view.is_updated(pod)));
        for pod in pods {
            if let Availability::In(left) = view.availability(pod) {
                next = Some(next.map_or(left, |next| next.min(left)));
            }
        }
    }
    status.number_available = Some(available);
    status.updated_number_scheduled = Some(updated);
    status.number_unavailable = Some(status.desired_number_scheduled - available);
    (status, next)
}

/// Whether two statuses are equal, treating an absent count as 0.
pub(super) fn same_status(a: &DaemonSetStatus, b: &DaemonSetStatus) -> bool {
    let filled = |s: &DaemonSetStatus| DaemonSetStatus {
        number_available: Some(s.number_available.unwrap_or_default()),
        number_unavailable: Some(s.number_unavailable.unwrap_or_default()),
        updated_number_scheduled: Some(s.updated_number_scheduled.unwrap_or_default()),
        collision_count: Some(s.collision_count.unwrap_or_default()),
        ..s.clone()
    };
    filled(a) == filled(b)
}
