//! Notation for replicas: `2:old,unready` is the pod with ordinal 2, of the current revision and
//! not ready. Notation for plans: `+1` creates ordinal 1, and `-2` deletes ordinal 2.

use std::sync::Arc;

use euston_api::labels::CONTROLLER_REVISION_HASH;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::plan::{self, View};
use super::testing::set;
use crate::podcontrol::BURST_MAX;
use crate::pods::tests::{at, pod};

const CURRENT: &str = "db-current";
const UPDATE: &str = "db-update";

fn replicas(text: &str) -> Vec<Arc<Pod>> {
    let replica = |text: &str| {
        let (ordinal, words) = text.split_once(':').unwrap_or((text, ""));
        let mut pod = pod(&format!("db-{ordinal}"), !words.contains("unready"));
        let mut revision = UPDATE;
        for word in words.split(',').filter(|word| !word.is_empty()) {
            let status = pod.status.as_mut().unwrap();
            match word {
                "old" => revision = CURRENT,
                "older" => revision = "db-older",
                "unready" => {}
                "pending" => status.phase = Some("Pending".into()),
                "failed" => status.phase = Some("Failed".into()),
                "ended" => status.phase = Some("Succeeded".into()),
                "ending" => pod.metadata.deletion_timestamp = Some(Time(at(0))),
                "doomed" => pod.metadata.uid = Some("doomed".into()),
                "fresh" => {
                    let ready = &mut status.conditions.as_mut().unwrap()[0];
                    ready.last_transition_time = Some(Time(at(95)));
                }
                "running" => status.start_time = Some(Time(at(-1))),
                "starting" => status.start_time = Some(Time(at(95))),
                "restarted" => {
                    let container = json!([{"state": {"running": {"startedAt": Time(at(96))}}}]);
                    status.container_statuses = serde_json::from_value(container).unwrap();
                }
                other => panic!("{other:?}"),
            }
        }
        let labels = pod.metadata.labels.get_or_insert_default();
        labels.insert(CONTROLLER_REVISION_HASH.into(), revision.into());
        Arc::new(pod)
    };
    text.split_whitespace().map(replica).collect()
}

fn with_view<T>(spec: &Value, pods: &str, look: impl FnOnce(&View<'_>) -> T) -> T {
    let set = set(spec.clone());
    look(&View {
        set: &set,
        pods: &replicas(pods),
        is_doomed: &|pod| pod.metadata.uid.as_deref() == Some("doomed"),
        current: CURRENT,
        update: UPDATE,
        now: at(100),
    })
}

fn planned(spec: &Value, pods: &str) -> String {
    let plan = with_view(spec, pods, plan::plan);
    let created = plan.create.iter().map(|ordinal| format!("+{ordinal}"));
    let deleted = plan.delete.iter().map(|pod| {
        let name = pod.metadata.name.as_deref().unwrap();
        name.replace("db-", "-")
    });
    created.chain(deleted).collect::<Vec<_>>().join(" ")
}

fn check(spec: &Value, cases: &[(&str, &str)]) {
    for (pods, expect) in cases {
        assert_eq!(planned(spec, pods), *expect, "{spec} with {pods:?}");
    }
}

#[test]
fn ordered_replicas_come_one_after_the_other() {
    check(
        &json!({}),
        &[
            ("", "+0"),
            ("0:pending,unready", ""),
            ("0:unready", ""),
            ("0", "+1"),
            ("0 1:unready", ""),
            ("0 1", "+2"),
            ("0 1 2", ""),
            // A missing lower ordinal is created first.
            ("0 2", "+1"),
            ("1 2", "+0"),
            ("0:unready 2", ""),
            // The plan waits for a terminating pod, whatever the cause.
            ("0 1:ending 2", ""),
            ("0:ending", ""),
            ("0 1:doomed", ""),
            ("0 1:failed 2", "-1"),
            ("0 1:ended 2", "-1"),
            ("0 1:failed,ending 2", ""),
        ],
    );
    check(
        &json!({"minReadySeconds": 10}),
        &[("0:fresh", ""), ("0", "+1"), ("0 1 2:fresh", "")],
    );
    check(
        &json!({"ordinals": {"start": 5}}),
        &[
            ("", "+5"),
            ("5", "+6"),
            ("5 6 7", ""),
            ("0 1 2", "+5"),
            ("2 5 6 7", "-2"),
        ],
    );
}

#[test]
fn an_enormous_set_gets_its_replicas_in_parts() {
    let spec = json!({"podManagementPolicy": "Parallel", "replicas": i32::MAX});
    let plan = with_view(&spec, "1:old 5:failed", plan::plan);
    assert_eq!(plan.create.len(), BURST_MAX);
    assert_eq!(plan.create[..5], [0, 2, 3, 4, 6]);
    // The old one stays while others are missing.
    assert_eq!(plan.delete.len(), 1);
}

#[test]
fn ordered_replicas_go_one_after_the_other_from_the_top() {
    check(
        &json!({"replicas": 1}),
        &[
            ("0 1 2", "-2"),
            ("0 1 2:ending", ""),
            ("0 1 2:doomed", ""),
            ("0 1", "-1"),
            ("0", ""),
            // Unhealthy replicas block a scale-down.
            ("0:unready 1 2", ""),
            ("0 1:unready 2", "-2"),
            ("0 1:unready 2:unready", ""),
            ("0 1 2:unready", "-2"),
            ("0 1 2:failed", "-2"),
            ("1 2", "+0"),
        ],
    );
    check(
        &json!({"replicas": 0}),
        &[
            ("0 1 2", "-2"),
            ("0:unready 1:unready 2:unready", ""),
            ("0:unready", "-0"),
            ("", ""),
        ],
    );
}

#[test]
fn parallel_replicas_wait_for_nobody() {
    check(
        &json!({"podManagementPolicy": "Parallel"}),
        &[
            ("", "+0 +1 +2"),
            ("1:unready", "+0 +2"),
            ("0:ending 1:ending", "+2"),
            ("0:failed 1:unready", "+2 -0"),
            ("0 1 2 3 4", "-4 -3"),
            ("0:unready 1 2 3:unready 4:ending", "-3"),
            ("0 1 3", "+2 -3"),
            ("0 1:doomed 2", ""),
        ],
    );
}

#[test]
fn an_update_begins_at_the_top_and_waits_for_each() {
    check(
        &json!({}),
        &[
            ("0:old 1:old 2:old", "-2"),
            ("0:old 1:old 2:old,ending", ""),
            ("0:old 1:old", "+2"),
            ("0:old 1:old 2:unready", ""),
            ("0:old 1:old 2", "-1"),
            ("0:old 1 2", "-0"),
            ("0 1 2", ""),
            ("0:older 1:old 2", "-1"),
        ],
    );
    check(
        &json!({"minReadySeconds": 10}),
        &[("0:old 1:old 2:fresh", ""), ("0:old 1:old 2", "-1")],
    );
}

#[test]
fn a_partition_holds_replicas_back() {
    let partition = |n: i32| json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": n}}});
    check(&partition(3), &[("0:old 1:old 2:old", ""), ("0 1 2", "")]);
    check(
        &partition(2),
        &[("0:old 1:old 2:old", "-2"), ("0:old 1:old 2", "")],
    );
    check(&partition(9), &[("0:old 1:old 2:old", "")]);
    let mut later = partition(1);
    later["ordinals"] = json!({"start": 4});
    check(&later, &[("4:old 5:old 6:old", "-6"), ("4:old 5 6", "")]);
    for (ordinal, held) in [(4, true), (5, false), (6, false)] {
        let got = with_view(&later, "", |view| plan::is_held_back(view, ordinal));
        assert_eq!(got, held, "{ordinal}");
    }
}

#[test]
fn on_delete_updates_only_what_somebody_deletes() {
    let spec = json!({"updateStrategy": {"type": "OnDelete"}});
    check(
        &spec,
        &[
            ("0:old 1:old 2:old", ""),
            ("0:old 1:old,unready 2:old", ""),
            ("0:old 1:old", "+2"),
        ],
    );
    assert!(!with_view(&spec, "", |view| plan::is_held_back(view, 0)));
}

#[test]
fn a_replica_that_was_ready_may_recover_before_it_is_updated_out_of_order() {
    let recovering = "0:old 1:old,unready,running,fresh 2:old";
    check(
        &json!({}),
        &[
            (recovering, ""),
            ("0:old 1:old,unready,running 2:old", "-1"),
            ("0:old 1:old,unready,running,restarted,fresh 2:old", "-1"),
            ("0:old 1:old,unready,starting,fresh 2:old", "-1"),
            ("0:old 1:old 2:older,unready,running,fresh", "-2"),
        ],
    );
    let (_, next) = with_view(&json!({}), recovering, |view| plan::status(view, None));
    assert_eq!(next, Some(std::time::Duration::from_secs(55)));
}

#[test]
fn a_broken_update_is_repaired_by_the_next_one() {
    check(
        &json!({}),
        &[
            // The pod has an intermediate revision that never became ready.
            ("0:old 1:old 2:older,unready", "-2"),
            ("0:old 1:old 2:older,pending,unready", "-2"),
            ("0:old,unready", "-0"),
            ("0:old 1:old,unready 2:old", "-1"),
            ("0:old 1:old 2:older,unready,ending", ""),
        ],
    );
    check(
        &json!({"podManagementPolicy": "Parallel"}),
        &[("0:old,unready 1:old,unready 2:old", "-0 -1")],
    );
    // Replicas below the partition are not replaced.
    check(
        &json!({"updateStrategy": {"rollingUpdate": {"partition": 2}}}),
        &[("0:old,unready 1:old 2:old", "")],
    );
}

#[test]
fn max_unavailable_allows_several_at_once() {
    let most = |n: Value| {
        json!({"replicas": 5, "podManagementPolicy": "Parallel",
        "updateStrategy": {"rollingUpdate": {"maxUnavailable": n}}})
    };
    let old = "0:old 1:old 2:old 3:old 4:old";
    check(
        &most(json!(2)),
        &[
            (old, "-4 -3"),
            ("0:old 1:old 2:old 3:old 4:unready", "-3"),
            ("0:old 1:old 2:old 3:unready 4:unready", ""),
            ("0:old 1:old 2:old 3:old", "+4 -3"),
            ("0:old 1:old 2:old 3 4", "-2 -1"),
        ],
    );
    check(&most(json!("50%")), &[(old, "-4 -3")]);
    check(&most(json!("10%")), &[(old, "-4")]);
    check(&most(json!("100%")), &[(old, "-4 -3 -2 -1 -0")]);
    let mut ordered = most(json!(2));
    ordered["podManagementPolicy"] = json!("OrderedReady");
    check(&ordered, &[(old, "-4 -3"), ("0:old 1:old 2:old", "+3")]);
}

#[test]
fn a_set_that_is_being_deleted_does_nothing() {
    let mut set = set(json!({}));
    set.metadata.deletion_timestamp = Some(Time(at(0)));
    let view = View {
        set: &set,
        pods: &[],
        is_doomed: &|_| false,
        current: CURRENT,
        update: UPDATE,
        now: at(0),
    };
    assert!(plan::plan(&view).create.is_empty());
}

#[test]
fn the_status_counts_replicas_by_revision() {
    // (pods, [all, ready, available, current, updated], the current revision, next change)
    for (pods, counts, current, next) in [
        ("", [0, 0, 0, 0, 0], CURRENT, None),
        ("0:old 1:old 2:old", [3, 3, 3, 3, 0], CURRENT, None),
        ("0:old 1:old 2", [3, 3, 3, 2, 1], CURRENT, None),
        ("0:old 1:unready 2", [3, 2, 2, 1, 2], CURRENT, None),
        ("0:old 1 2:ending", [3, 3, 3, 1, 1], CURRENT, None),
        ("0:old 1 2:fresh", [3, 3, 2, 1, 2], CURRENT, Some(5)),
        ("0 1 2:pending,unready", [3, 2, 2, 0, 3], CURRENT, None),
        ("0 1 2", [3, 3, 3, 3, 3], UPDATE, None),
        ("0 1 2 3", [4, 4, 4, 0, 4], CURRENT, None),
    ] {
        let spec = json!({"minReadySeconds": 10});
        let (status, left) = with_view(&spec, pods, |view| plan::status(view, Some(2)));
        let n = Option::unwrap_or_default;
        let got = [
            status.replicas,
            n(status.ready_replicas),
            n(status.available_replicas),
            n(status.current_replicas),
            n(status.updated_replicas),
        ];
        assert_eq!(got, counts, "{pods:?}");
        assert_eq!(
            status.current_revision.as_deref(),
            Some(current),
            "{pods:?}"
        );
        assert_eq!(left.map(|left| left.as_secs()), next, "{pods:?}");
        assert_eq!(
            (status.collision_count, status.observed_generation),
            (Some(2), Some(7))
        );
    }
}

/// Checks the invariants for every state of up to four replicas under eight policies: 19,208 plans.
#[test]
fn no_plan_breaks_a_promise() {
    const STATES: [&str; 6] = ["", ":old", ":unready", ":old,unready", ":ending", ":failed"];
    let mut sets = Vec::new();
    for policy in ["OrderedReady", "Parallel"] {
        for (replicas, most) in [(4, 1), (4, 3), (2, 1), (0, 1)] {
            let spec = json!({"replicas": replicas, "podManagementPolicy": policy,
                "updateStrategy": {"rollingUpdate": {"maxUnavailable": most}}});
            sets.push((policy, replicas, most, set(spec)));
        }
    }
    for code in 0..7_usize.pow(4) {
        let state = |ordinal: u32| STATES.get(code / 7_usize.pow(ordinal) % 7);
        let words: Vec<String> = (0..4)
            .filter_map(|ordinal| state(ordinal).map(|state| format!("{ordinal}{state}")))
            .collect();
        let words = words.join(" ");
        let pods = replicas(&words);
        for (policy, replicas, most, set) in &sets {
            let plan = plan::plan(&View {
                set,
                pods: &pods,
                is_doomed: &|_| false,
                current: CURRENT,
                update: UPDATE,
                now: at(100),
            });
            let case = format!("{policy}, {replicas} wanted, {most} may miss: {words:?}");
            let there = replicas_of(&words);
            for ordinal in &plan.create {
                assert!(!there.contains(&ordinal.to_string()), "two at once: {case}");
            }
            if *policy == "OrderedReady" {
                assert!(plan.create.len() <= 1, "{case}");
                assert!(plan.create.is_empty() || plan.delete.is_empty(), "{case}");
            }
            check_availability(&plan, &words, *replicas, *most, &case);
        }
    }
}

fn replicas_of(pods: &str) -> Vec<String> {
    let ordinals = pods.split_whitespace().map(|pod| pod.split(':').next());
    ordinals
        .map(|ordinal| ordinal.unwrap().to_owned())
        .collect()
}

/// Checks that the plan keeps unavailable replicas within `maxUnavailable`.
fn check_availability(plan: &plan::Plan, pods: &str, replicas: usize, most: usize, case: &str) {
    let serving: Vec<usize> = pods
        .split_whitespace()
        .filter(|pod| {
            ["unready", "ending", "failed"]
                .iter()
                .all(|word| !pod.contains(word))
        })
        .map(|pod| pod.split(':').next().unwrap().parse().unwrap())
        .filter(|ordinal| *ordinal < replicas)
        .collect();
    let taken = plan.delete.iter().filter(|pod| {
        let name = pod.metadata.name.as_deref().unwrap();
        serving
            .iter()
            .any(|ordinal| name == format!("db-{ordinal}"))
    });
    let taken = taken.count();
    let missing = replicas - serving.len();
    assert!(
        taken == 0 || taken + missing <= most,
        "{taken} taken, {missing} missing: {case}"
    );
}
