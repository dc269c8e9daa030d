//! Sequences of releases. One write is applied at a time, so every step is also one of a new leader.

use euston_api::release::{Declaration, Kind};
use euston_events::Filter;
use euston_knative::eventing::{CONCURRENCY, DRAINING, HELD, OUTGOING, PAUSED, REPLACES};
use serde_json::{Value, json};

use super::order::WAITING;
use super::plan::{Live, Rollout, plan};
use super::withheld_filters;
use crate::deployment::is_restored;

/// From words of the form `NAME:TYPE:PATH[:CONCURRENCY]`.
fn release(text: &str) -> Vec<Declaration> {
    let declare = |word: &str| {
        let parts = Vec::from_iter(word.split(':'));
        let spec = json!({"broker": "default", "filter": {"attributes": {"type": parts[1]}}});
        let limits = parts
            .get(3)
            .map_or(json!({}), |count| json!({CONCURRENCY: count}));
        serde_json::from_value(
            json!({"kind": "Trigger", "name": parts[0], "path": parts[2], "annotations": limits, "spec": spec}),
        )
        .unwrap()
    };
    text.split_whitespace().map(declare).collect()
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    object["metadata"]["annotations"][key]
        .as_str()
        .unwrap_or_default()
}

const NAME: &str = "/metadata/name";
const TYPE: &str = "/spec/filter/attributes/type";

#[derive(Default)]
struct World(Vec<Value>);

impl World {
    /// How many Triggers store an event.
    fn copies(&self, type_: &str) -> usize {
        let matching = Vec::from_iter(
            self.0
                .iter()
                .filter(|one| text(one, TYPE) == type_ && annotation(one, DRAINING).is_empty()),
        );
        let is_matching = |name: &str| matching.iter().any(|one| text(one, NAME) == name);
        matching
            .iter()
            .filter(|one| !annotation(one, REPLACES).split(',').any(is_matching))
            .count()
    }

    /// Returns the Triggers. Events of the types `kept` must be stored after every write.
    fn settle(&mut self, wanted: &str, is_complete: bool, kept: &[&str]) -> String {
        self.run(
            wanted,
            Rollout {
                is_complete,
                is_rollback: false,
            },
            kept,
        )
    }

    fn deploy(&mut self, wanted: &str) -> String {
        self.settle(wanted, false, &[]);
        self.settle(wanted, true, &[])
    }

    fn run(&mut self, wanted: &str, rollout: Rollout, kept: &[&str]) -> String {
        for _ in 0..30 {
            let live = Vec::from_iter(
                self.0
                    .iter()
                    .map(|one| Live::new(Kind::Trigger, one.clone())),
            );
            let Some((_, object)) = plan("shop", &release(wanted), rollout, &live)
                .into_iter()
                .next()
            else {
                return Vec::from_iter(self.0.iter().map(describe)).join(" ");
            };
            self.0.retain(|one| text(one, NAME) != text(&object, NAME));
            self.0.push(object);
            self.0.sort_by_key(|one| text(one, NAME).to_owned());
            assert!(
                kept.iter().all(|type_| self.copies(type_) > 0),
                "{wanted}: {:?}",
                self.0
            );
        }
        panic!("{wanted} does not settle: {:?}", self.0)
    }
}

fn describe(object: &Value) -> String {
    let flags = [DRAINING, HELD, OUTGOING, PAUSED, WAITING]
        .into_iter()
        .filter(|flag| annotation(object, flag) == "true");
    let flags = String::from_iter(flags.map(|flag| flag.replace("euston.dev/", "+")));
    [NAME, TYPE, "/spec/subscriber/uri"]
        .map(|pointer| text(object, pointer))
        .join(":")
        + &flags
}

#[test]
fn subscriptions_change_when_the_rollout_succeeds_and_return_when_it_fails() {
    for (new, during, succeeded, failed) in [
        ("a:x:/2", "a:x:/1", "a:x:/2", "a:x:/1"),
        ("", "a:x:/1+outgoing", "a:x:/1+draining", "a:x:/1"),
        (
            "b:x:/1",
            "a:x:/1 b:x:/1+held",
            "a:x:/1+draining b:x:/1",
            "a:x:/1 b:x:/1+draining+held",
        ),
        (
            "b:x:/2",
            "a:x:/1+outgoing b:x:/2+held",
            "a:x:/2+draining b:x:/2",
            "a:x:/1 b:x:/2+draining+held",
        ),
        (
            "a:y:/1",
            "a:x:/1+outgoing a.next:y:/1+held",
            "a:y:/1 a.next:y:/1+draining",
            "a:x:/1 a.next:y:/1+draining+held",
        ),
    ] {
        for (last, expect) in [(new, succeeded), ("a:x:/1", failed)] {
            let mut world = World::default();
            world.settle("a:x:/1", true, &[]);
            assert_eq!(world.settle(new, false, &["x"]), during);
            assert_eq!(world.settle(last, true, &[]), expect);
        }
    }
}

#[test]
fn no_sequence_of_releases_leaves_a_gap_or_two_copies() {
    let all = ["", "a:x:/", "a:y:/", "b:x:/", "a:x:/ b:y:/", "a:y:/ b:x:/"];
    let types =
        |release: &str| Vec::from_iter(["x", "y"].into_iter().filter(|one| release.contains(one)));
    for number in 0..12_usize.pow(3) {
        let (mut world, mut serving) = (World::default(), "");
        for step in [number % 12, number / 12 % 12, number / 144] {
            let wanted = all[step / 2];
            world.settle(wanted, false, &types(serving));
            if step % 2 == 0 {
                world.settle(wanted, true, &types(wanted));
                serving = wanted;
            }
            for type_ in ["x", "y"] {
                let is_taken = serving.contains(type_) || wanted.contains(type_);
                assert_eq!(
                    world.copies(type_),
                    usize::from(is_taken),
                    "{number}: {:?}",
                    world.0
                );
            }
        }
    }
}

#[test]
fn a_trigger_drains_only_after_the_dispatcher_has_its_successor() {
    let mut world = World::default();
    world.settle("a:x:/", true, &[]);
    let during = world.settle("b:x:/", false, &[]);
    world.0[1]["metadata"]["generation"] = json!(1);
    assert_eq!(world.settle("b:x:/", true, &[]), during);
}

#[test]
fn a_release_keeps_what_others_set_and_can_subscribe_only_itself() {
    let sink = json!({"deadLetterSink": {"uri": "http://sink"}});
    let mut object = json!({"metadata": {"annotations": {"euston.dev/paused": "true"}}, "spec": {"delivery": sink}});
    object["spec"]["delivery"]["retry"] = json!(3);
    let mut declared = release("a:x://other").remove(0);
    declared.spec["delivery"]["deadLetterSink"]["uri"] = json!("http://other");
    declared.write("shop", &mut object);
    assert_eq!(
        (
            &object["spec"]["delivery"],
            annotation(&object, "euston.dev/paused")
        ),
        (&sink, "true")
    );
    assert!(!object["spec"].to_string().contains("other"));
}

#[test]
fn a_rollback_holds_the_subscriptions_that_its_release_lacks() {
    let rollback = Rollout {
        is_complete: true,
        is_rollback: true,
    };
    for (new, expect, again) in [
        (
            "a:x:/1 b:y:/2",
            "a:x:/1 b:y:/2+draining+held",
            "a:x:/1 b:y:/2",
        ),
        (
            "b:y:/1",
            "a:x:/1 b:y:/1+draining+held",
            "a:x:/1+draining b:y:/1",
        ),
        ("b:x:/2", "a:x:/1 b:x:/1+draining", "a:x:/2+draining b:x:/2"),
    ] {
        let mut world = World::default();
        world.deploy("a:x:/1");
        world.deploy(new);
        assert_eq!(world.run("a:x:/1", rollback, &[]), expect);
        assert_eq!(world.deploy(new), again);
    }
}

#[test]
fn only_a_return_to_an_older_replica_set_is_a_rollback() {
    let set = |day: u8, revision: &str, history: Option<&str>| {
        let mut annotations = json!({"deployment.kubernetes.io/revision": revision});
        if let Some(history) = history {
            annotations["deployment.kubernetes.io/revision-history"] = json!(history);
        }
        let created = format!("2026-01-0{day}T00:00:00Z");
        let metadata =
            json!({"uid": revision, "creationTimestamp": created, "annotations": annotations});
        std::sync::Arc::new(k8s_openapi::api::apps::v1::ReplicaSet {
            metadata: serde_json::from_value(metadata).unwrap(),
            ..Default::default()
        })
    };
    for (all, expect) in [
        ([set(1, "2", None), set(1, "1", None)], false),
        ([set(1, "1", None), set(2, "2", None)], true),
        ([set(1, "3", Some("1")), set(2, "2", None)], true),
        ([set(2, "4", Some("2")), set(1, "3", Some("1"))], false),
    ] {
        assert_eq!(is_restored(&all[0], &all), expect, "{all:?}");
    }
}

#[test]
fn a_draining_trigger_follows_the_path_of_its_successor_only() {
    for (first, path) in [("a:x:/1", "/3"), ("a:x:/1 b:x:/2", "/1")] {
        let mut world = World::default();
        world.deploy(first);
        world.deploy("b:x:/2");
        assert_eq!(
            world.deploy("b:x:/3"),
            format!("a:x:{path}+draining b:x:/3")
        );
    }
}

#[test]
fn a_limited_successor_waits_for_the_due_events_of_its_predecessors() {
    let queue = |state: &str, backlog: u8| json!({"queue": {"state": state, "backlog": backlog, "delayed": 1}});
    let mut world = World::default();
    world.deploy("a:x:/:1");
    world.0[0]["status"] = queue("Active", 1);
    assert_eq!(world.deploy("b:x:/:1"), "a:x:/+draining b:x:/+waiting");
    world.0[0]["status"] = queue("Draining", 2);
    world.0[1]["status"] = queue("Paused", 2);
    assert_eq!(world.deploy("c:x:/"), "a:x:/+draining b:x:/+draining c:x:/");
    assert_eq!(
        world.deploy("c:x:/:1"),
        "a:x:/+draining b:x:/+draining+waiting c:x:/+waiting"
    );
    world.0[0]["status"] = queue("Draining", 1);
    assert_eq!(
        world.deploy("c:x:/:1"),
        "a:x:/+draining b:x:/+draining c:x:/+waiting"
    );
    world.0.remove(1);
    assert_eq!(world.deploy("c:x:/:1"), "a:x:/+draining c:x:/");
}

#[test]
fn a_pause_outlasts_a_new_name_or_filter_until_it_is_ended() {
    for (new, index, paused, resumed) in [
        (
            "b:x:/",
            1,
            "a:x:/+draining+paused b:x:/+paused",
            "a:x:/+draining+paused b:x:/",
        ),
        (
            "a:y:/",
            0,
            "a:y:/+paused a.next:y:/+draining+waiting",
            "a:y:/ a.next:y:/+draining",
        ),
    ] {
        let mut world = World::default();
        world.deploy("a:x:/");
        world.0[0]["metadata"]["annotations"][PAUSED] = json!("true");
        assert_eq!(world.deploy(new), paused);
        world.0[index]["metadata"]["annotations"][PAUSED] = json!("false");
        assert_eq!(world.deploy(new), resumed);
    }
}

#[test]
fn a_trigger_withholds_the_types_of_undone_releases_until_they_return() {
    let withheld = |world: &World| {
        let of = |one| {
            let filters = withheld_filters(one);
            String::from_iter(filters.iter().filter_map(Filter::required_type))
        };
        Vec::from_iter(world.0.iter().map(of))
    };
    let mut world = World::default();
    world.deploy("a:x:/");
    world.deploy("a:y:/");
    assert_eq!(withheld(&world), ["", ""]);
    let rollback = Rollout {
        is_complete: true,
        is_rollback: true,
    };
    let begun = Rollout {
        is_complete: false,
        ..rollback
    };
    let during = world.run("a:x:/", begun, &[]);
    assert_eq!(during, "a:y:/+outgoing+waiting a.next:x:/+held");
    let after = world.run("a:x:/", rollback, &[]);
    assert_eq!(after, "a:x:/ a.next:x:/+draining");
    assert_eq!(withheld(&world), ["y", "y"]);
    // The rollout of w fails.
    world.settle("a:w:/", false, &[]);
    world.deploy("a:z:/");
    assert_eq!(withheld(&world), ["y", "wy"]);
    world.deploy("a:y:/");
    assert_eq!(withheld(&world), ["", "w"]);
}
