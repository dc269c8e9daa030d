//! Rollouts with a check. Each plan sees only the stored objects, so every step is also one of a new leader.

use euston_api::canary::{CONDITION, Counts, ROLLOUT_CHECK};
use serde_json::json;

use super::super::{check, status};
use super::{COMPLETE, World, is};
use crate::canary::{Class, Evidence};

impl check::Observe for World {
    fn evidence(&self, _: &str) -> [Evidence; 2] {
        [self.evidence.clone(), Evidence::default()]
    }

    fn first_calls(&self, set: &str, _: Class, _: std::time::Duration) -> (Counts, Option<String>) {
        let mut failing = self
            .sets
            .iter()
            .filter(|rs| Self::image_of(rs).contains(self.failing));
        let failures = if failing.any(|rs| check::name(rs) == set) {
            3
        } else {
            0
        };
        (
            Counts {
                requests: failures,
                failures,
            },
            None,
        )
    }
}

fn counted(failures: u64) -> Evidence {
    Evidence {
        routed: 400,
        old: Counts {
            requests: 300,
            failures: 0,
        },
        new: Counts {
            requests: 100,
            failures,
        },
        cause: Some("wasm trap:\n\u{1b}unreachable".to_owned()),
        has_traffic: true,
        is_complete: true,
        ..Evidence::default()
    }
}

fn annotate(world: &mut World, value: &str) {
    world.change(|d| {
        let annotations = d.metadata.annotations.get_or_insert_default();
        annotations.insert(ROLLOUT_CHECK.to_owned(), value.to_owned());
    });
}

/// v1 runs, and the check of v2 waits for reports.
fn checking(replicas: i32) -> World {
    let mut world = World::new(replicas);
    annotate(&mut world, "true");
    world.settle();
    is(world.condition(CONDITION), ("", ""));
    world.image("v2");
    world.settle();
    assert_eq!(world.sizes(), [("v1", replicas), ("v2", 1)]);
    is(world.condition(CONDITION), ("Unknown", "Checking"));
    assert!(world.waits);
    world
}

fn image(world: &World) -> &str {
    let spec = world.d.spec.template.spec.as_ref().unwrap();
    spec.containers[0].image.as_deref().unwrap()
}

#[test]
fn a_rollout_continues_after_a_good_check_or_without_traffic() {
    let idle = Evidence {
        is_complete: true,
        ..Evidence::default()
    };
    for (replicas, evidence, reason) in [(1, counted(0), "Passed"), (8, idle, "NoTraffic")] {
        let mut world = checking(replicas);
        (world.evidence, world.second) = (evidence, world.second + 5);
        world.settle();
        assert_eq!(world.sizes(), [("v1", 0), ("v2", replicas)]);
        is(world.condition(CONDITION), ("True", reason));
        is(world.condition(status::PROGRESSING), COMPLETE);
    }
}

#[test]
fn a_failed_check_is_shown_then_rolled_back_and_can_be_repeated() {
    let mut world = checking(3);
    world.evidence = counted(100);
    world.reconcile();
    assert_eq!(image(&world), "v2");
    let failed = ("False", status::TIMED_OUT);
    is(world.condition(status::PROGRESSING), failed);
    world.settle();
    assert_eq!(world.sizes(), [("v1", 3), ("v2", 0)]);
    assert_eq!(image(&world), "v1");
    is(world.condition(status::PROGRESSING), COMPLETE);
    let message = "Revision 2 was rolled back: 100 of 100 requests to the new pod failed, and 0 of 300 to the old pods. \
                   First error: wasm trap: unreachable";
    assert_eq!(check::condition(&world.d), Some(("RolledBack", message)));

    world.evidence = Evidence::default();
    world.image("v2");
    world.reconcile();
    assert_eq!(world.sizes(), [("v1", 3), ("v2", 1)]);
    is(world.condition(CONDITION), ("Unknown", "Checking"));
}

#[test]
fn a_deployment_with_a_controller_keeps_its_template_and_its_old_pods() {
    let mut world = checking(2);
    let owner = json!([{"apiVersion": "x/v1", "kind": "App", "name": "web", "uid": "o", "controller": true}]);
    world.d.metadata.owner_references = serde_json::from_value(owner).unwrap();
    world.evidence = counted(100);
    for replicas in [2, 0, 4] {
        world.change(|d| d.spec.replicas = Some(replicas));
        world.settle();
        assert_eq!(world.sizes(), [("v1", replicas), ("v2", 0)]);
        assert_eq!(image(&world), "v2");
    }
}

#[test]
fn a_second_rollout_replaces_the_canary_and_returns_to_the_checked_revision() {
    let mut world = checking(2);
    world.image("v3");
    world.settle();
    assert_eq!(world.sizes(), [("v1", 2), ("v2", 0), ("v3", 1)]);
    world.evidence = counted(100);
    world.settle();
    assert_eq!(image(&world), "v1");
}

#[test]
fn a_release_deployed_at_zero_is_judged_by_its_first_traffic() {
    for (failing, seconds, replicas, expect) in [
        ("v3", 60, 2, "v1"),
        ("v3", 60, 0, "v1"),
        ("v", 60, 2, "v3"),
        ("v3", 90_000, 2, "v3"),
    ] {
        let mut world = World::new(0);
        annotate(&mut world, "true");
        // v2 never runs, so it is nothing to return to.
        for image in ["v1", "v2", "v3"] {
            world.image(image);
            world.settle();
        }
        world.change(|d| d.spec.replicas = Some(replicas));
        world.settle();
        is(world.condition(CONDITION), ("True", "NoTraffic"));
        (world.failing, world.second) = (failing, world.second + seconds);
        world.reconcile();
        assert_eq!(world.set("v3").spec.replicas, Some(replicas));
        assert!(world.set("v1").spec.replicas <= Some(1));
        while world.pods_move() | world.reconcile() {}
        assert_eq!(
            (image(&world), world.set(expect).spec.replicas),
            (expect, Some(replicas))
        );
        assert_eq!(world.condition(CONDITION).1 == "RolledBack", expect == "v1");
    }
}

#[test]
fn an_undo_ends_the_check() {
    let mut world = checking(2);
    world.image("v1");
    world.settle();
    assert_eq!(world.sizes(), [("v1", 2), ("v2", 0)]);
    is(world.condition(CONDITION), ("", ""));
}

#[test]
fn a_manual_rollback_is_not_checked() {
    for (mark, expect) in [("1", [0, 2]), ("0", [2, 1])] {
        let mut world = World::new(2);
        annotate(&mut world, "true");
        world.settle();
        let annotations = world.sets[0].metadata.annotations.get_or_insert_default();
        annotations.insert(euston_api::labels::ROLLED_BACK.to_owned(), mark.to_owned());
        world.image("v0");
        world.settle();
        assert_eq!(world.sizes(), [("v1", expect[0]), ("v0", expect[1])]);
    }
}

#[test]
fn scaling_applies_to_the_old_pods_and_scaling_to_zero_ends_the_check() {
    let mut world = checking(2);
    for (replicas, expect) in [(9, [9, 1]), (1, [1, 1]), (0, [0, 0]), (2, [0, 2])] {
        world.change(|d| d.spec.replicas = Some(replicas));
        world.settle();
        assert_eq!(world.sizes(), [("v1", expect[0]), ("v2", expect[1])]);
    }
}

#[test]
fn a_check_that_cannot_run_does_not_block_the_rollout() {
    for (value, condition) in [("false", ("", "")), ("yes", ("False", "Unsupported"))] {
        let mut world = checking(2);
        annotate(&mut world, value);
        world.settle();
        assert_eq!(world.sizes(), [("v1", 0), ("v2", 2)]);
        is(world.condition(CONDITION), condition);
        assert_eq!(crate::canary::state(world.set("v2")), None);
    }
    let mut world = World::new(2);
    world.broken = "v1";
    annotate(&mut world, "true");
    world.settle();
    world.image("v2");
    world.settle();
    assert_eq!(world.sizes(), [("v1", 0), ("v2", 2)]);
}
