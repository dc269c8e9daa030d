//! Notation for nodes: `a=old,unready` has one unready pod of the previous revision, `a=old+new`
//! has two pods, and `a` has none. `a!` is `Fit::Keeps` and `a!!` is `Fit::Refuses`. Notation for
//! plans: `+a` creates a pod on the node, and `-a` deletes one.

use std::sync::Arc;

use euston_api::labels::CONTROLLER_REVISION_HASH;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::fit::{Fit, node_of};
use super::plan::{self, View};
use super::testing::set;
use crate::pods::tests::{at, pod};

fn daemon(node: &str, index: usize, words: &str) -> Arc<Pod> {
    let mut pod = pod(&format!("{node}{index}"), !words.contains("unready"));
    pod.spec.as_mut().unwrap().node_name = Some(node.into());
    pod.metadata.creation_timestamp = Some(Time(at(i64::try_from(index).unwrap())));
    let mut hash = "new";
    for word in words.split(',') {
        let status = pod.status.as_mut().unwrap();
        match word {
            "new" | "unready" => {}
            "old" => hash = "old",
            "failed" => status.phase = Some("Failed".into()),
            "ending" => pod.metadata.deletion_timestamp = Some(Time(at(0))),
            "doomed" => pod.metadata.uid = Some("doomed".into()),
            "fresh" => {
                let ready = &mut status.conditions.as_mut().unwrap()[0];
                ready.last_transition_time = Some(Time(at(95)));
            }
            other => panic!("{other:?}"),
        }
    }
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(CONTROLLER_REVISION_HASH.into(), hash.into());
    Arc::new(pod)
}

fn with_view<T>(spec: &Value, text: &str, look: impl FnOnce(&View<'_>) -> T) -> T {
    let set = set(spec.clone(), json!({}));
    let mut pods = Vec::new();
    let mut nodes = std::collections::BTreeMap::new();
    for node in text.split_whitespace() {
        let (name, there) = node.split_once('=').unwrap_or((node, ""));
        let fit = match name.matches('!').count() {
            0 => Fit::Runs,
            1 => Fit::Keeps,
            _ => Fit::Refuses,
        };
        let name = name.trim_end_matches('!');
        if name != "gone" {
            nodes.insert(name, fit);
        }
        let there = there.split('+').filter(|words| !words.is_empty());
        pods.extend(there.enumerate().map(|(i, words)| daemon(name, i, words)));
    }
    look(&View {
        set: &set,
        hash: "new",
        nodes,
        pods: &pods,
        is_doomed: &|pod| pod.metadata.uid.as_deref() == Some("doomed"),
        now: at(100),
    })
}

fn check(spec: &Value, cases: &[(&str, &str)]) {
    for (nodes, expect) in cases {
        let plan = with_view(spec, nodes, plan::plan);
        let created = plan.create.iter().map(|node| format!("+{node}"));
        let deleted = plan
            .delete
            .iter()
            .map(|pod| format!("-{}", pod.metadata.name.as_ref().unwrap()));
        let got = created.chain(deleted).collect::<Vec<_>>().join(" ");
        assert_eq!(got, *expect, "{spec} with {nodes:?}");
    }
}

fn rolling(surge: Value, unavailable: Value) -> Value {
    json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}})
}

#[test]
fn every_node_that_suits_has_one_pod() {
    for spec in [
        rolling(json!(0), json!(1)),
        rolling(json!(1), json!(0)),
        json!({"updateStrategy": {"type": "OnDelete"}}),
        json!({}),
    ] {
        check(
            &spec,
            &[
                ("", ""),
                ("a b", "+a +b"),
                ("a=new b", "+b"),
                ("a=new b=unready", ""),
                ("a!! b!", ""),
                ("a!!=new b!=new", "-a0"),
                ("a!!=ending", ""),
                // A new pod is created only after the previous one is gone.
                ("a=ending", ""),
                ("a=doomed", ""),
                ("a=failed", "-a0"),
                ("a=failed,ending", ""),
                ("a=new+new+new", "-a1 -a2"),
                ("gone=new", ""),
            ],
        );
    }
}

#[test]
fn an_update_replaces_as_many_as_may_be_missing() {
    check(
        &rolling(json!(0), json!(1)),
        &[
            ("a=old b=old c=old", "-a0"),
            ("a=old,ending b=old c=old", ""),
            ("a b=old c=old", "+a"),
            ("a=unready b=old c=old", ""),
            ("a=new b=old c=old", "-b0"),
            // Unavailable pods are deleted regardless of the limit.
            ("a=old,unready b=old c=old", "-a0"),
            ("a=old,unready b=old,unready c=old", "-a0 -b0"),
            ("a!=old b=new", "-a0"),
        ],
    );
    check(
        &rolling(json!(0), json!("50%")),
        &[
            ("a=old b=old c=old d=old", "-a0 -b0"),
            ("a=old b=old c=old", "-a0 -b0"),
            ("a=new b=old c=old d", "+d -b0"),
        ],
    );
    check(&rolling(json!(0), json!(0)), &[("a=old b=old", "-a0")]);
    let mut slow = rolling(json!(0), json!(1));
    slow["minReadySeconds"] = json!(10);
    check(&slow, &[("a=fresh b=old", ""), ("a=new b=old", "-b0")]);
}

#[test]
fn a_surge_adds_the_new_pod_before_the_old_one_goes() {
    check(
        &rolling(json!(1), json!(0)),
        &[
            ("a=old b=old", "+a"),
            ("a=old+unready b=old", ""),
            ("a=old+new b=old", "-a0"),
            ("a=old,ending+new b=old", "+b"),
            ("a=new b=old", "+b"),
            ("a=old,unready b=old", "+a +b"),
            ("a=old,unready+unready b=old", "-a0"),
            ("a=old+failed b=old", "-a1"),
            ("a=old+ending b=old", ""),
            ("a=old+old+new+new", "-a1 -a3 -a0"),
            ("a!=old", "-a0"),
        ],
    );
    check(
        &rolling(json!("50%"), json!(0)),
        &[
            ("a=old b=old c=old d=old", "+a +b"),
            ("a=old+unready b=old c=old d=old", "+b"),
        ],
    );
}

#[test]
fn on_delete_updates_only_what_somebody_deletes() {
    let spec = json!({"updateStrategy": {"type": "OnDelete"}});
    check(&spec, &[("a=old b=old,unready", ""), ("a=old b", "+b")]);
}

#[test]
fn a_pod_that_waits_for_a_node_that_went_is_deleted() {
    let spec = json!({});
    let set = set(spec, json!({}));
    let mut waiting = super::fit::pod(&set, "gone", "new");
    waiting.metadata.name = Some("w".into());
    assert_eq!(node_of(&waiting), Some("gone"));
    let view = View {
        set: &set,
        hash: "new",
        nodes: [("a", Fit::Refuses)].into(),
        pods: &[Arc::new(waiting)],
        is_doomed: &|_| false,
        now: at(0),
    };
    assert_eq!(plan::plan(&view).delete.len(), 1);
}

#[test]
fn the_status_counts_nodes() {
    // (nodes, [desired, current, ready, updated, available, unavailable, misscheduled], next change)
    for (nodes, counts, next) in [
        ("", [0, 0, 0, 0, 0, 0, 0], None),
        ("a b", [2, 0, 0, 0, 0, 2, 0], None),
        ("a=new b=old c=unready", [3, 3, 2, 2, 2, 1, 0], None),
        ("a=fresh b", [2, 1, 1, 1, 0, 2, 0], Some(5)),
        ("a!=new b!!=new c!", [0, 0, 0, 0, 0, 0, 2], None),
        ("a=old+unready", [1, 1, 1, 0, 1, 0, 0], None),
        ("a=old,ending", [1, 1, 0, 0, 0, 1, 0], None),
    ] {
        let spec = json!({"minReadySeconds": 10});
        let (status, left) = with_view(&spec, nodes, |view| plan::status(view, None));
        let n = Option::unwrap_or_default;
        let got = [
            status.desired_number_scheduled,
            status.current_number_scheduled,
            status.number_ready,
            n(status.updated_number_scheduled),
            n(status.number_available),
            n(status.number_unavailable),
            status.number_misscheduled,
        ];
        assert_eq!(got, counts, "{nodes:?}");
        assert_eq!(left.map(|left| left.as_secs()), next, "{nodes:?}");
    }
}

/// Checks the invariants for every state of three nodes under three strategies.
#[test]
fn no_plan_breaks_a_promise() {
    const STATES: [&str; 9] = [
        "",
        "new",
        "old",
        "unready",
        "old,unready",
        "ending",
        "old+new",
        "old+unready",
        "failed",
    ];
    for code in 0..STATES.len().pow(3) {
        let state = |node: u32| STATES[code / STATES.len().pow(node) % STATES.len()];
        let nodes = format!("a={} b={} c={}", state(0), state(1), state(2));
        let serves = |state: &str| state.split('+').any(|pod| matches!(pod, "new" | "old"));
        let serving = (0..3).filter(|node| serves(state(*node))).count();
        for (surge, most) in [(0, 1), (0, 2), (1, 0)] {
            let spec = rolling(json!(surge), json!(most));
            let case = format!("{spec} {nodes:?}");
            with_view(&spec, &nodes, |view| {
                let plan = plan::plan(view);
                let left = ["a", "b", "c"].iter().filter(|node| {
                    view.pods.iter().any(|pod| {
                        let stays = !plan
                            .delete
                            .iter()
                            .any(|gone| gone.metadata.uid == pod.metadata.uid);
                        let well = pod.metadata.deletion_timestamp.is_none()
                            && crate::pods::is_ready(pod)
                            && !crate::pods::is_finished(pod);
                        node_of(pod) == Some(**node) && stays && well
                    })
                });
                let left = left.count();
                assert!(
                    left == serving || 3 - left <= most,
                    "{left} of {serving} serve on: {case}"
                );
                for node in &plan.create {
                    let there = view
                        .pods
                        .iter()
                        .filter(|pod| node_of(pod) == Some(node))
                        .count();
                    assert!(there <= surge, "{node} has {there}: {case}");
                }
            });
        }
    }
}
