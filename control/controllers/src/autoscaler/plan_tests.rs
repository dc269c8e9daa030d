//! Table-driven tests of autoscaler decisions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, MetricStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::behavior::{Behavior, Memory};
use super::plan::{Decision, MetricFailure, ReplicaRecommendation, by_metrics, without_metrics};
use super::proposal::{
    Proposal, Sample, Target, Tolerance, UsageTarget, of_share, of_whole, per_pod,
};
use crate::pods::tests::at;

const NOW: i64 = 10_000;

/// `500/1000` is a pod that uses half of its request. Further words modify the pod or its sample.
fn pods(words: &[&str]) -> (Vec<Arc<Pod>>, HashMap<String, Sample>) {
    let (mut pods, mut samples) = (Vec::new(), HashMap::new());
    for (place, words) in words.iter().enumerate() {
        let name = format!("p{place}");
        let mut words = words.split(' ');
        let (used, requested) = words.next().unwrap().split_once('/').unwrap();
        let mut pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": name, "namespace": "ns" },
            "spec": { "containers": [{ "name": "c", "resources": { "requests": { "cpu": format!("{requested}m") } } }] },
            "status": { "phase": "Running", "startTime": Time(at(0)),
                "conditions": [{ "type": "Ready", "status": "True", "lastTransitionTime": Time(at(60)) }] },
        }))
        .unwrap();
        let status = pod.status.as_mut().unwrap();
        let ready = &mut status.conditions.as_mut().unwrap()[0];
        let mut seen = NOW;
        for word in words {
            match word {
                "pending" => status.phase = Some("Pending".into()),
                "failed" => status.phase = Some("Failed".into()),
                "dying" => pod.metadata.deletion_timestamp = Some(Time(at(NOW))),
                "new" => {
                    status.start_time = Some(Time(at(NOW - 60)));
                    ready.last_transition_time = Some(Time(at(NOW - 50)));
                }
                "unready" => ready.status = "False".into(),
                "never-ready" => {
                    ready.status = "False".into();
                    ready.last_transition_time = Some(Time(at(1)));
                }
                "old-sample" => seen = NOW - 40,
                "no-request" => pod.spec.as_mut().unwrap().containers[0].resources = None,
                other => panic!("{other}"),
            }
        }
        if used != "?" {
            let sample = Sample {
                milli: used.parse().unwrap(),
                at: at(seen),
                window: Duration::from_secs(30),
            };
            samples.insert(name, sample);
        }
        pods.push(Arc::new(pod));
    }
    (pods, samples)
}

fn target(pods: &[Arc<Pod>], replicas: i32) -> Target<'_> {
    let tolerance = Tolerance { down: 0.1, up: 0.1 };
    Target {
        pods,
        replicas,
        observed: replicas,
        tolerance,
        now: at(NOW),
    }
}

fn count(proposal: Result<Proposal, String>) -> i32 {
    proposal.map_or(-1, |proposal| proposal.replicas)
}

#[test]
fn pods_are_as_many_as_their_load_asks_for() {
    // (percentage wanted, pods, replicas; -1 for an error)
    for (percent, words, expect) in [
        (50, &["500/1000"][..], 1),
        (50, &["1000/1000"], 2),
        (50, &["1000/1000", "1000/1000", "1000/1000"], 6),
        (50, &["250/1000", "250/1000", "250/1000", "250/1000"], 2),
        (50, &["540/1000", "540/1000"], 2),
        (50, &["560/1000", "560/1000"], 3),
        (50, &["0/1000", "0/1000"], 0),
        (50, &["1000/1000", "0/1000"], 2),
        (100, &["300/100", "300/100"], 6),
        // CPU used during startup is ignored, because more pods would not help.
        (50, &["1000/1000", "1000/1000 new old-sample"], 2),
        (50, &["1000/1000", "1000/1000 never-ready"], 2),
        (50, &["1000/1000", "1000/1000 unready"], 4),
        (50, &["900/1000", "?/1000 pending"], 2),
        (50, &["2000/1000", "?/1000 pending"], 4),
        // Missing samples dampen the change.
        (50, &["1000/1000", "?/1000"], 2),
        (50, &["2000/1000", "?/1000"], 4),
        (50, &["100/1000", "100/1000", "?/1000"], 3),
        (50, &["0/1000", "0/1000", "0/1000", "0/1000", "?/1000"], 2),
        (50, &["1000/1000", "1000/1000 dying"], 2),
        (50, &["1000/1000", "1000/1000 failed"], 2),
        (50, &[], -1),
        (50, &["?/1000"], -1),
        (50, &["500/1000", "500/1000 no-request"], -1),
        (1, &["9000000000000000/1"], i32::MAX),
    ] {
        let (pods, samples) = pods(words);
        let aim = UsageTarget::Utilization {
            percent,
            resource: "cpu",
            container: None,
        };
        let replicas = i32::try_from(words.len()).unwrap();
        assert_eq!(
            count(per_pod(&aim, &samples, &target(&pods, replicas))),
            expect,
            "{percent} {words:?}"
        );
    }
}

#[test]
fn averages_and_values_have_targets_of_their_own() {
    for (milli, words, expect) in [
        (100, &["100/0", "100/0"][..], 2),
        (100, &["200/0", "400/0"], 6),
        (100, &["10/0", "10/0", "10/0"], 1),
        (100, &["10/0", "?/0"], 2),
        (0, &["1/0"], 1),
    ] {
        let (pods, samples) = pods(words);
        let aim = UsageTarget::Average {
            milli,
            resource: None,
        };
        let replicas = i32::try_from(words.len()).unwrap();
        assert_eq!(
            count(per_pod(&aim, &samples, &target(&pods, replicas))),
            expect,
            "{milli} {words:?}"
        );
    }
    let (three, _) = pods(&["0/0", "0/0", "0/0"]);
    // (value, target, replicas, result for a `Value` target, result for an `AverageValue` target)
    for (is, wanted, replicas, whole, share) in [
        (100, 100, 3, 3, 1),
        (105, 100, 3, 3, 2),
        (200, 100, 3, 6, 2),
        (300, 100, 3, 9, 3),
        (10, 100, 3, 1, 1),
        (0, 100, 3, 0, 0),
        (0, 100, 0, 0, 0),
        (1, 100, 0, 1, 1),
        (250, 100, 0, 3, 3),
        (i64::MAX, 1, 3, i32::MAX, i32::MAX),
    ] {
        let mut target = target(&three, replicas);
        assert_eq!(
            count(of_whole(is, wanted, &target)),
            whole,
            "{is} {wanted} {replicas}"
        );
        target.observed = replicas;
        assert_eq!(
            of_share(is, wanted, &target).replicas,
            share,
            "{is} {wanted} {replicas}"
        );
    }
}

fn scaler(min: i32, max: i32, behavior: serde_json::Value) -> HorizontalPodAutoscaler {
    serde_json::from_value(json!({
        "metadata": { "name": "h", "namespace": "ns" },
        "spec": { "minReplicas": min, "maxReplicas": max, "behavior": behavior,
            "scaleTargetRef": { "kind": "Deployment", "name": "web" } },
    }))
    .unwrap()
}

/// Applies one recommendation every 15 seconds, starting from `start` replicas.
fn follow(scaler: &HorizontalPodAutoscaler, start: i32, wishes: &[i32]) -> Vec<i32> {
    let behavior = Behavior::of(&scaler.spec);
    let bounds = (scaler.spec.min_replicas.unwrap(), scaler.spec.max_replicas);
    let mut memory = Memory::default();
    let mut current = start;
    let mut second = 0;
    memory.begin(start, at(0));
    let each = wishes.iter().map(|&wish| {
        let settled = behavior.settle(wish, current, bounds, &mut memory, at(second));
        memory.scaled(current, settled.replicas, at(second));
        current = settled.replicas;
        second += 15;
        current
    });
    each.collect()
}

#[test]
fn it_grows_fast_and_shrinks_slowly() {
    let usual = scaler(1, 100, json!(null));
    assert_eq!(
        follow(&usual, 1, &[50, 50, 50, 50, 50]),
        [5, 10, 20, 40, 50]
    );
    assert_eq!(follow(&usual, 1, &[1000; 7]), [5, 10, 20, 40, 80, 100, 100]);
    // It scales down after five minutes of lower recommendations, to the highest of them.
    let mut wishes = vec![3; 25];
    wishes[10] = 4;
    let sizes = follow(&usual, 10, &wishes);
    assert_eq!((sizes[0], sizes[19], sizes[20], sizes[24]), (10, 10, 4, 4));
}

#[test]
fn behavior_bounds_each_step() {
    let down = |rules| scaler(1, 100, json!({ "scaleDown": rules }));
    let policy = |type_: &str, value: i32, period: i32| json!({ "type": type_, "value": value, "periodSeconds": period });
    let at_once = json!({ "stabilizationWindowSeconds": 0, "policies": [policy("Pods", 2, 30)] });
    assert_eq!(follow(&down(at_once), 10, &[1; 5]), [8, 8, 6, 6, 4]);
    let percent =
        json!({ "stabilizationWindowSeconds": 0, "policies": [policy("Percent", 50, 15)] });
    assert_eq!(follow(&down(percent), 10, &[1; 5]), [5, 2, 1, 1, 1]);
    for (select, expect) in [("Max", [5, 2]), ("Min", [9, 8]), ("Disabled", [10, 10])] {
        let both = json!({ "stabilizationWindowSeconds": 0, "selectPolicy": select,
            "policies": [policy("Pods", 1, 15), policy("Percent", 50, 15)] });
        assert_eq!(follow(&down(both), 10, &[1; 2]), expect, "{select}");
    }
    let slow = scaler(
        1,
        100,
        json!({ "scaleUp": { "stabilizationWindowSeconds": 30, "policies": [policy("Pods", 100, 15)] } }),
    );
    assert_eq!(follow(&slow, 1, &[9, 9, 9, 9]), [1, 1, 9, 9]);
}

fn decide(scaler: &HorizontalPodAutoscaler, current: i32, wishes: &[Option<i32>]) -> Decision {
    let wishes = wishes.iter().enumerate().map(|(place, wish)| match wish {
        Some(replicas) => Ok(ReplicaRecommendation {
            replicas: *replicas,
            name: format!("m{place}"),
            status: MetricStatus::default(),
        }),
        None => Err(MetricFailure {
            reason: "FailedGetPodsMetric",
            message: "no answer".into(),
        }),
    });
    let mut memory = Memory::default();
    by_metrics(scaler, current, wishes.collect(), &mut memory, at(NOW))
}

fn told(decision: &Decision) -> String {
    let conditions = decision.status.conditions.iter().flatten();
    let reasons: Vec<_> = conditions.filter_map(|c| c.reason.clone()).collect();
    let to = decision
        .replicas
        .as_ref()
        .map_or("stay".to_owned(), |(to, why)| format!("{to} ({why})"));
    format!("{to} {}", reasons.join(" "))
}

#[test]
fn the_highest_wish_wins() {
    let scaler = scaler(2, 8, json!(null));
    for (current, wishes, expect) in [
        (
            4,
            &[Some(4)][..],
            "stay ReadyForNewScale ValidMetricFound DesiredWithinRange",
        ),
        (
            4,
            &[Some(5), Some(6)],
            "6 (m1 above target) ReadyForNewScale ValidMetricFound DesiredWithinRange",
        ),
        (
            4,
            &[Some(9)],
            "8 (m0 above target) ReadyForNewScale ValidMetricFound TooManyReplicas",
        ),
        (
            4,
            &[Some(1), Some(3)],
            "3 (All metrics below target) ReadyForNewScale ValidMetricFound DesiredWithinRange",
        ),
        (
            4,
            &[Some(0)],
            "2 (All metrics below target) ReadyForNewScale ValidMetricFound TooFewReplicas",
        ),
        (
            4,
            &[None, Some(6)],
            "6 (m1 above target) ReadyForNewScale ValidMetricFound DesiredWithinRange",
        ),
        // The unavailable metric might have required more replicas.
        (
            4,
            &[None, Some(3)],
            "stay SucceededGetScale FailedGetPodsMetric",
        ),
        (4, &[None], "stay SucceededGetScale FailedGetPodsMetric"),
    ] {
        let decision = decide(&scaler, current, wishes);
        assert_eq!(told(&decision), expect, "{current} {wishes:?}");
        assert_eq!(
            decision.warning.is_some(),
            wishes.contains(&None),
            "{wishes:?}"
        );
    }
}

#[test]
fn bounds_need_no_metrics() {
    for (min, current, expect) in [
        (
            2,
            9,
            Some("8 (Current number of replicas above Spec.MaxReplicas) SucceededGetScale"),
        ),
        (
            2,
            1,
            Some("2 (Current number of replicas below Spec.MinReplicas) SucceededGetScale"),
        ),
        (2, 0, Some("stay SucceededGetScale ScalingDisabled")),
        (0, 0, None),
        (2, 5, None),
    ] {
        let decision = without_metrics(&scaler(min, 8, json!(null)), current, at(NOW));
        assert_eq!(
            decision.as_ref().map(told).as_deref(),
            expect,
            "{min} {current}"
        );
    }
}

#[test]
fn a_condition_keeps_its_time_while_it_holds() {
    let mut scaler = scaler(2, 8, json!(null));
    scaler.status = Some(decide(&scaler, 4, &[Some(4)]).status);
    let mut memory = Memory::default();
    let wish = ReplicaRecommendation {
        replicas: 4,
        name: "m".into(),
        status: MetricStatus::default(),
    };
    let later: Timestamp = at(NOW + 100);
    let next = by_metrics(&scaler, 4, vec![Ok(wish)], &mut memory, later);
    let since = |status: &k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscalerStatus| {
        status.conditions.as_ref().unwrap()[0]
            .last_transition_time
            .clone()
    };
    assert_eq!(since(&next.status), Some(Time(at(NOW))));
}
