//! Revisions whose pods do not start.

use std::sync::Arc;

use euston_api::canary::ROLLOUT_CHECK;
use euston_api::scaling::SCALE_TO_ZERO;
use euston_release::NEVER_READY;

use super::super::awaits_first_pod;
use super::{World, annotation};

const SCALES: (&str, &str) = (SCALE_TO_ZERO, "60s");

impl World {
    /// v0 and then v1 have run, and no pod is left.
    fn idle(annotations: &[(&str, &str)]) -> Self {
        let mut world = Self::new(1);
        let all = annotations
            .iter()
            .map(|&(key, value)| (key.into(), value.into()));
        world.d.metadata.annotations = Some(all.collect());
        world.broken = "bad";
        for image in ["v0", "v1"] {
            world.run(image, 1);
            world.run(image, 0);
        }
        world
    }

    /// Returns the ReplicaSets that have pods a minute later.
    fn run(&mut self, image: &str, replicas: i32) -> Vec<(&str, i32)> {
        self.image(image);
        self.d.spec.replicas = Some(replicas);
        for step in 0..30 {
            self.second += 2;
            assert!(!(self.reconcile() | self.pods_move()) || step < 25);
        }
        self.sizes().into_iter().filter(|one| one.1 > 0).collect()
    }

    fn stays_awake(&self, image: &str) -> bool {
        let sets = Vec::from_iter(self.sets.iter().cloned().map(Arc::new));
        awaits_first_pod(&self.d, &sets, self.set(image).metadata.name.as_deref())
    }
}

#[test]
fn the_last_working_revision_runs_until_a_new_one_starts() {
    for check in ["false", "true"] {
        let mut world = World::idle(&[SCALES, (ROLLOUT_CHECK, check)]);
        world.evidence.is_complete = true;
        assert_eq!(world.run("bad", 1), [("v1", 1), ("bad", 1)]);
        assert_eq!(world.run("bad", 8), [("v1", 8), ("bad", 2)]);
        assert_eq!(world.run("bad2", 2), [("v1", 2), ("bad2", 1)]);
        assert!(world.stays_awake("bad2"));
        assert_eq!(world.run("bad2", 0), []);
        assert_eq!(world.run("bad2", 1), [("v1", 1), ("bad2", 1)]);
        world.broken = "none";
        assert_eq!(world.run("bad2", 1), [("bad2", 1)]);
        assert!(!world.stays_awake("bad2"));
    }
}

#[test]
fn the_fallback_outlasts_the_history_limit() {
    let mut world = World::idle(&[SCALES]);
    for image in ["a", "b", "c", "d", "bad"] {
        assert_eq!(world.run(image, 0), []);
    }
    assert_eq!(world.run("bad", 1), [("v1", 1), ("bad", 1)]);
}

#[test]
fn an_earlier_revision_and_one_that_ends_the_scaling_have_a_fallback() {
    let mut world = World::idle(&[SCALES]);
    world.broken = "v0";
    assert_eq!(world.run("v0", 1), [("v0", 1), ("v1", 1)]);
    let mut world = World::idle(&[SCALES]);
    world.d.metadata.annotations = None;
    assert_eq!(world.run("bad", 1), [("v1", 1), ("bad", 1)]);
}

#[test]
fn no_old_pod_starts_for_a_working_revision_an_ordinary_deployment_or_recreate() {
    let mut world = World::idle(&[SCALES]);
    world.run("v2", 0);
    world.events.clear();
    assert_eq!(world.run("v2", 1), [("v2", 1)]);
    assert_eq!(world.events.len(), 1, "{:?}", world.events);
    world.run("v2", 0);
    world.d.spec.strategy.as_mut().unwrap().type_ = Some("Recreate".into());
    assert_eq!(world.run("bad", 1), [("bad", 1)]);
    assert_eq!(World::idle(&[]).run("bad", 1), [("bad", 1)]);
}

#[test]
fn only_a_revision_that_was_replaced_before_it_started_is_marked() {
    let is_marked =
        |world: &World, image| annotation(&world.set(image).metadata, NEVER_READY).is_some();
    for annotations in [&[SCALES][..], &[]] {
        let mut world = World::idle(annotations);
        world.run("v1", 1);
        // Its node is lost.
        world.sets[1].status.as_mut().unwrap().available_replicas = None;
        world.reconcile();
        world.run("bad", 1);
        world.run("v2", 1);
        assert!(is_marked(&world, "bad") && !is_marked(&world, "v1"));
        world.broken = "none";
        world.run("bad", 1);
        assert!(!is_marked(&world, "bad"));
    }
}
