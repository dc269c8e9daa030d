//! Computes how many pods of a PodDisruptionBudget may be evicted. Does no I/O.
//!
//! Follows `pkg/controller/disruption/disruption.go` of Kubernetes. The eviction subresource
//! decrements the allowance and records the evicted pod in `disruptedPods`.

use std::sync::Arc;
use std::time::Duration;

use euston_api::int_or_percent::scaled;
use euston_api::time::whole_seconds;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{
    PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::pods;

/// A pod in `disruptedPods` counts as healthy again if it is not terminating after this long.
const EVICTION_MOST: Duration = Duration::from_secs(2 * 60);

const ALLOWED: &str = "DisruptionAllowed";

/// The expected number of pods, and how many of them must be healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Demand {
    pub(super) expected: i32,
    pub(super) healthy: i32,
}

/// Whether the budget is relative to the owners' desired replicas instead of an absolute number.
pub(super) fn asks_owners(spec: &PodDisruptionBudgetSpec) -> bool {
    spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)))
}

/// `selected` is the number of matching pods, and `scale` the desired replicas of their owners.
pub(super) fn demand(spec: &PodDisruptionBudgetSpec, selected: i32, scale: i32) -> Demand {
    let part = |part: &IntOrString| scaled(part, scale, true).unwrap_or_default();
    match (&spec.max_unavailable, &spec.min_available) {
        (Some(most), _) => Demand {
            expected: scale,
            healthy: scale.saturating_sub(part(most)).max(0),
        },
        (None, Some(IntOrString::Int(least))) => Demand {
            expected: selected,
            healthy: *least,
        },
        (None, Some(least)) => Demand {
            expected: scale,
            healthy: part(least),
        },
        (None, None) => Demand {
            expected: 0,
            healthy: 0,
        },
    }
}

/// Computes the status, and the delay until an entry in `disruptedPods` expires.
pub(super) fn status(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    demand: Demand,
    now: Timestamp,
) -> (PodDisruptionBudgetStatus, Option<Duration>) {
    let old = budget.status.clone().unwrap_or_default();
    let noted = old.disrupted_pods.clone().unwrap_or_default();
    let mut disrupted = std::collections::BTreeMap::new();
    let mut next: Option<Duration> = None;
    let mut healthy = 0;
    for pod in pods.iter().filter(|pod| !pods::is_terminating(pod)) {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        if let Some(since) = noted.get(name) {
            let passed = crate::clock::age(since.0, now);
            let left = EVICTION_MOST.saturating_sub(passed);
            if !left.is_zero() {
                disrupted.insert(name.to_owned(), since.clone());
                next = Some(next.map_or(left, |next| next.min(left)));
                continue;
            }
        }
        healthy += i32::from(pods::is_ready(pod));
    }
    let spare = healthy.saturating_sub(demand.healthy);
    let allowed = if demand.expected > 0 { spare.max(0) } else { 0 };
    let (state, reason) = if allowed > 0 {
        ("True", "SufficientPods")
    } else {
        ("False", "InsufficientPods")
    };
    let status = PodDisruptionBudgetStatus {
        conditions: Some(conditions(budget, state, reason, "", now)),
        current_healthy: Some(healthy),
        desired_healthy: Some(demand.healthy),
        disrupted_pods: (!disrupted.is_empty()).then_some(disrupted),
        disruptions_allowed: Some(allowed),
        expected_pods: Some(demand.expected),
        observed_generation: budget.metadata.generation,
    };
    (status, next)
}

/// The status of a budget that cannot be computed. It allows no disruptions and gives the reason.
pub(super) fn failed(
    budget: &PodDisruptionBudget,
    why: &str,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    PodDisruptionBudgetStatus {
        disruptions_allowed: Some(0),
        conditions: Some(conditions(budget, "False", "SyncFailed", why, now)),
        observed_generation: budget.metadata.generation,
        ..budget.status.clone().unwrap_or_default()
    }
}

fn conditions(
    budget: &PodDisruptionBudget,
    status: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> Vec<Condition> {
    let old = budget.status.as_ref().and_then(|s| s.conditions.clone());
    let mut conditions = old.unwrap_or_default();
    let before = conditions.iter().find(|c| c.type_ == ALLOWED);
    let since = before.filter(|c| c.status == status);
    let condition = Condition {
        type_: ALLOWED.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation: budget.metadata.generation,
        last_transition_time: since
            .map_or_else(|| whole_seconds(now), |c| c.last_transition_time.clone()),
    };
    conditions.retain(|c| c.type_ != ALLOWED);
    conditions.push(condition);
    conditions
}

/// Whether two statuses are equal, treating absent fields as 0 or empty.
pub(super) fn same_status(a: &PodDisruptionBudgetStatus, b: &PodDisruptionBudgetStatus) -> bool {
    let filled = |s: &PodDisruptionBudgetStatus| PodDisruptionBudgetStatus {
        current_healthy: Some(s.current_healthy.unwrap_or_default()),
        desired_healthy: Some(s.desired_healthy.unwrap_or_default()),
        disruptions_allowed: Some(s.disruptions_allowed.unwrap_or_default()),
        expected_pods: Some(s.expected_pods.unwrap_or_default()),
        disrupted_pods: s.disrupted_pods.clone().filter(|pods| !pods.is_empty()),
        ..s.clone()
    };
    filled(a) == filled(b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::{at, pod};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    fn budget(spec: Value, status: Value) -> PodDisruptionBudget {
        serde_json::from_value(json!({
            "metadata": {"name": "b", "namespace": "ns", "generation": 2}, "spec": spec, "status": status,
        }))
        .unwrap()
    }

    #[test]
    fn a_demand_is_a_number_or_a_part_of_what_owners_want() {
        // (spec, matching pods, owners' replicas) -> (needs owners, expected, healthy)
        for (spec, selected, scale, expect) in [
            (json!({"minAvailable": 2}), 5, 0, (false, 5, 2)),
            (json!({"minAvailable": 9}), 5, 0, (false, 5, 9)),
            (json!({"minAvailable": "50%"}), 5, 7, (true, 7, 4)),
            (json!({"minAvailable": "100%"}), 5, 7, (true, 7, 7)),
            (json!({"minAvailable": "0%"}), 5, 7, (true, 7, 0)),
            (json!({"maxUnavailable": 1}), 5, 7, (true, 7, 6)),
            (json!({"maxUnavailable": 9}), 5, 7, (true, 7, 0)),
            (json!({"maxUnavailable": 0}), 5, 7, (true, 7, 7)),
            (json!({"maxUnavailable": "30%"}), 5, 10, (true, 10, 7)),
            (json!({"maxUnavailable": "25%"}), 5, 10, (true, 10, 7)),
            (json!({"maxUnavailable": "100%"}), 5, 10, (true, 10, 0)),
            (json!({}), 5, 10, (false, 0, 0)),
        ] {
            let spec: PodDisruptionBudgetSpec = serde_json::from_value(spec).unwrap();
            let got = demand(&spec, selected, scale);
            let got = (asks_owners(&spec), got.expected, got.healthy);
            assert_eq!(got, expect, "{spec:?}");
        }
    }

    #[test]
    fn what_is_spare_may_be_disrupted() {
        let ending = || {
            let mut ending = pod("ending", true);
            ending.metadata.deletion_timestamp = Some(Time(at(0)));
            ending
        };
        // (ready pods, unready ones, expected, healthy) -> allowed
        for (ready, unready, expected, healthy, allowed) in [
            (3, 0, 3, 2, 1),
            (3, 0, 3, 3, 0),
            (3, 1, 4, 3, 0),
            (1, 2, 3, 2, 0),
            (3, 0, 3, 0, 3),
            (3, 0, 0, 0, 0),
            (0, 0, 3, 2, 0),
            (0, 0, 0, 0, 0),
        ] {
            let mut pods: Vec<_> = (0..ready).map(|n| pod(&format!("r{n}"), true)).collect();
            pods.extend((0..unready).map(|n| pod(&format!("u{n}"), false)));
            pods.push(ending());
            let pods: Vec<_> = pods.into_iter().map(Arc::new).collect();
            let demand = Demand { expected, healthy };
            let (status, next) = status(&budget(json!({}), json!({})), &pods, demand, at(10));
            let case = format!("{ready} {unready} {expected} {healthy}");
            assert_eq!(status.disruptions_allowed, Some(allowed), "{case}");
            assert_eq!(status.current_healthy, Some(ready), "{case}");
            let condition = &status.conditions.as_ref().unwrap()[0];
            let expect = if allowed > 0 { "True" } else { "False" };
            assert_eq!(condition.status, expect, "{case}");
            assert_eq!(
                (status.observed_generation, next),
                (Some(2), None),
                "{case}"
            );
        }
    }

    #[test]
    fn an_evicted_pod_does_not_count_until_it_is_clear_that_it_stays() {
        let pods = [Arc::new(pod("a", true)), Arc::new(pod("b", true))];
        let noted = json!({"disruptedPods": {"a": Time(at(0)), "gone": Time(at(0))}});
        let demand = Demand {
            expected: 2,
            healthy: 1,
        };
        for (second, healthy, kept, next) in [
            (0, 1, 1, Some(120)),
            (100, 1, 1, Some(20)),
            (120, 2, 0, None),
        ] {
            let (status, wait) =
                status(&budget(json!({}), noted.clone()), &pods, demand, at(second));
            assert_eq!(status.current_healthy, Some(healthy), "{second}");
            assert_eq!(
                status.disrupted_pods.unwrap_or_default().len(),
                kept,
                "{second}"
            );
            assert_eq!(wait.map(|wait| wait.as_secs()), next, "{second}");
        }
    }

    #[test]
    fn a_condition_keeps_the_time_of_its_last_change() {
        let mut budget = budget(json!({}), json!({"expectedPods": 4}));
        budget.status = Some(failed(&budget, "no scale", at(1)));
        budget.status = Some(failed(&budget, "still none", at(5)));
        let status = budget.status.unwrap();
        let condition = &status.conditions.as_ref().unwrap()[0];
        assert_eq!(condition.last_transition_time, Time(at(1)));
        assert_eq!(
            (condition.reason.as_str(), condition.message.as_str()),
            ("SyncFailed", "still none")
        );
        assert_eq!(
            (status.disruptions_allowed, status.expected_pods),
            (Some(0), Some(4))
        );
    }
}
