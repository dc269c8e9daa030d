//! Decides when a pod is evicted from a tainted node. Does no I/O.
//!
//! Follows `pkg/controller/tainteviction` of Kubernetes, with one difference: toleration time
//! counts from when the taint was added, so that a controller restart does not change it. For a pod
//! that is newer than the taint, it counts from the pod's start.

use std::time::Duration;

use euston_api::labels::{TAINT_NOT_READY, TAINT_UNREACHABLE};
use euston_api::owners::controller_of;
use euston_api::placement::tolerates;
use euston_heartbeat::has_claims;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Taint, Toleration};

use super::lifecycle::NO_EXECUTE;

/// How long a pod that is not a replica waits for an unreachable node by default. Admission gives new pods the same.
const NOT_REPLICATED_SECONDS: i64 = 300;

/// Ordered by how long the pod stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Leave,
    LeaveIn(Duration),
    Stay,
}

/// Decides for a pod on a node with these taints. `stopped`: the node's agent announced its stop.
pub(super) fn decide(pod: &Pod, taints: &[Taint], stopped: bool, now: Timestamp) -> Verdict {
    let with = |mut taints: Vec<Taint>| {
        // The data of its claims is on that node, so it could run nowhere else.
        if has_claims(pod) {
            taints.retain(|taint| taint.key != TAINT_UNREACHABLE);
        }
        verdict(pod, &taints, now)
    };
    let actual = with(taints.to_vec());
    if !stopped {
        return actual;
    }
    // An announced stop never evicts a pod sooner than a crash would.
    let mut crashed = taints.to_vec();
    for taint in crashed.iter_mut().filter(|t| t.key == TAINT_NOT_READY) {
        TAINT_UNREACHABLE.clone_into(&mut taint.key);
    }
    actual.max(with(crashed))
}

/// The pod's tolerations. Admission gives replicas 0 s for an unreachable node, and earlier versions gave that to every pod.
/// On a pod that is not a replica (any more), that default is read as the current one. It is recognised by its position:
/// admission appends it after a toleration for a node that is not ready.
fn tolerations(pod: &Pod) -> Vec<Toleration> {
    let own = pod.spec.as_ref().and_then(|spec| spec.tolerations.clone());
    let mut tolerations = own.unwrap_or_default();
    let kind = controller_of(&pod.metadata).map(|owner| owner.kind.as_str());
    if matches!(
        kind,
        Some("ReplicaSet" | "ReplicationController" | "StatefulSet")
    ) {
        return tolerations;
    }
    let is_for = |toleration: &Toleration, key| toleration.key.as_deref() == Some(key);
    let from_not_ready = tolerations
        .iter_mut()
        .skip_while(|t| !is_for(t, TAINT_NOT_READY));
    for toleration in from_not_ready {
        if is_for(toleration, TAINT_UNREACHABLE) && toleration.toleration_seconds == Some(0) {
            toleration.toleration_seconds = Some(NOT_REPLICATED_SECONDS);
        }
    }
    tolerations
}

fn verdict(pod: &Pod, taints: &[Taint], now: Timestamp) -> Verdict {
    let tolerations = tolerations(pod);
    let mut verdict = Verdict::Stay;
    for taint in taints.iter().filter(|taint| taint.effect == NO_EXECUTE) {
        let mut matching = tolerations
            .iter()
            .filter(|toleration| tolerates(toleration, taint))
            .peekable();
        if matching.peek().is_none() {
            return Verdict::Leave;
        }
        // The shortest of the tolerations that apply; one without a limit sets none.
        let Some(seconds) = matching
            .filter_map(|toleration| toleration.toleration_seconds)
            .min()
        else {
            continue;
        };
        let added = taint.time_added.as_ref().map_or(now, |time| time.0);
        let created = pod.metadata.creation_timestamp.as_ref();
        let age = |time| crate::clock::age(time, now);
        let passed = age(added).min(created.map_or(Duration::MAX, |time| age(time.0)));
        let left = Duration::from_secs(seconds.max(0).unsigned_abs()).saturating_sub(passed);
        // A timer cannot hold every number of seconds.
        let left = left.min(Timestamp::MAX.duration_since(now).unsigned_abs());
        if left.is_zero() {
            return Verdict::Leave;
        }
        verdict = match verdict {
            Verdict::LeaveIn(earlier) => Verdict::LeaveIn(earlier.min(left)),
            _ => Verdict::LeaveIn(left),
        };
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::{at, pod};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    fn taint(key: &str, value: &str, effect: &str, added: i64) -> Taint {
        Taint {
            key: key.into(),
            value: Some(value.into()),
            effect: effect.into(),
            time_added: Some(Time(at(added))),
        }
    }

    #[test]
    fn tolerations_decide_whether_and_when() {
        let gone = || vec![taint("gone", "", NO_EXECUTE, 0)];
        let both = || {
            vec![
                taint("gone", "", NO_EXECUTE, 0),
                taint("team", "shop", NO_EXECUTE, 50),
            ]
        };
        let for_seconds = |key: &str, seconds: i64| json!({"key": key, "operator": "Exists", "effect": NO_EXECUTE, "tolerationSeconds": seconds});
        let left = |seconds| Verdict::LeaveIn(Duration::from_secs(seconds));
        // All cases are evaluated at second 100.
        let cases: Vec<(Vec<Taint>, Vec<Value>, Verdict)> = vec![
            (vec![], vec![], Verdict::Stay),
            (
                vec![taint("gone", "", "NoSchedule", 0)],
                vec![],
                Verdict::Stay,
            ),
            (gone(), vec![], Verdict::Leave),
            (gone(), vec![json!({"operator": "Exists"})], Verdict::Stay),
            (
                gone(),
                vec![json!({"key": "gone", "operator": "Exists"})],
                Verdict::Stay,
            ),
            (gone(), vec![json!({"key": "gone"})], Verdict::Stay),
            (
                gone(),
                vec![json!({"key": "gone", "value": "x"})],
                Verdict::Leave,
            ),
            (
                gone(),
                vec![json!({"key": "gone", "operator": "Exists", "effect": "NoSchedule"})],
                Verdict::Leave,
            ),
            (
                gone(),
                vec![json!({"key": "other", "operator": "Exists"})],
                Verdict::Leave,
            ),
            (gone(), vec![for_seconds("gone", 300)], left(200)),
            (gone(), vec![for_seconds("gone", 100)], Verdict::Leave),
            (gone(), vec![for_seconds("gone", 0)], Verdict::Leave),
            (gone(), vec![for_seconds("gone", -7)], Verdict::Leave),
            (
                gone(),
                vec![for_seconds("gone", 300), for_seconds("gone", 150)],
                left(50),
            ),
            (
                gone(),
                vec![for_seconds("gone", 300), json!({"operator": "Exists"})],
                left(200),
            ),
            (
                gone(),
                vec![for_seconds("gone", i64::MAX)],
                Verdict::LeaveIn(
                    Duration::try_from(Timestamp::MAX.duration_since(at(100))).unwrap(),
                ),
            ),
            (both(), vec![for_seconds("gone", 300)], Verdict::Leave),
            (
                both(),
                vec![for_seconds("gone", 300), for_seconds("team", 60)],
                left(10),
            ),
            (
                both(),
                vec![
                    for_seconds("gone", 300),
                    json!({"key": "team", "value": "shop"}),
                ],
                left(200),
            ),
        ];
        for (taints, tolerations, expect) in cases {
            let mut pod = pod("a", true);
            pod.spec.as_mut().unwrap().tolerations =
                serde_json::from_value(json!(tolerations)).unwrap();
            assert_eq!(
                verdict(&pod, &taints, at(100)),
                expect,
                "{taints:?} {tolerations:?}"
            );
        }
    }

    #[test]
    fn a_short_interruption_evicts_only_replicas_and_a_stop_evicts_nothing() {
        let tolerate = |key: &str, seconds: Option<i64>| json!({"key": key, "operator": "Exists", "effect": NO_EXECUTE, "tolerationSeconds": seconds});
        let not_ready = tolerate(TAINT_NOT_READY, Some(300));
        let unreachable = |seconds| tolerate(TAINT_UNREACHABLE, seconds);
        let default = json!([not_ready, unreachable(Some(0))]);
        let explicit = json!([unreachable(Some(0)), not_ready]);
        let forever = json!([unreachable(None), not_ready]);
        let claim = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]);
        let (leave, stay) = (Verdict::Leave, Verdict::Stay);
        let wait = Verdict::LeaveIn(Duration::from_secs(200));
        // The verdicts 100 s after a crash and after an announced stop.
        for (owner, tolerations, volumes, expect) in [
            (None, &default, &Value::Null, [wait, wait]),
            (Some("Job"), &default, &Value::Null, [wait, wait]),
            (Some("Job"), &explicit, &Value::Null, [leave, wait]),
            (Some("ReplicaSet"), &default, &Value::Null, [leave, wait]),
            (Some("StatefulSet"), &default, &Value::Null, [leave, wait]),
            (Some("StatefulSet"), &default, &claim, [stay, stay]),
            (Some("StatefulSet"), &forever, &Value::Null, [stay, stay]),
        ] {
            let owners = owner.map(|kind| json!([{"apiVersion": "v1", "kind": kind, "name": "o", "uid": "u", "controller": true}]));
            let pod: Pod = serde_json::from_value(json!({
                "metadata": {"name": "p", "ownerReferences": owners},
                "spec": {"containers": [], "tolerations": tolerations, "volumes": volumes},
            }))
            .unwrap();
            let found =
                [(TAINT_UNREACHABLE, false), (TAINT_NOT_READY, true)].map(|(key, stopped)| {
                    decide(&pod, &[taint(key, "", NO_EXECUTE, 0)], stopped, at(100))
                });
            assert_eq!(found, expect, "{owner:?} {tolerations} {volumes}");
        }
    }

    #[test]
    fn a_pod_that_came_after_the_taint_has_its_time_too() {
        let mut pod = pod("a", true);
        pod.metadata.creation_timestamp = Some(Time(at(80)));
        pod.spec.as_mut().unwrap().tolerations =
            serde_json::from_value(json!([{"operator": "Exists", "tolerationSeconds": 30}]))
                .unwrap();
        let taints = [taint("gone", "", NO_EXECUTE, 0)];
        for (second, expect) in [
            (100, Verdict::LeaveIn(Duration::from_secs(10))),
            (110, Verdict::Leave),
        ] {
            assert_eq!(verdict(&pod, &taints, at(second)), expect, "{second}");
        }
    }
}
