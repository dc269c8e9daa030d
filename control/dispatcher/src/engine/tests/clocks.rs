//! Wrong system clocks, and subscriptions that are missing.

use super::*;

const MONTH: i64 = 30 * 86_400_000;

/// With a dead letter, an event that waits a second for its retry, and one with a delay of 15 s.
fn waiting() -> World {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    for (number, status) in [(1, 400), (2, 500)] {
        world.publish(event(number, "t", 1)).unwrap();
        world.respond_to_all(status);
    }
    let mut delayed = event(3, "t", 1);
    delayed.set(DELAY_ATTRIBUTE, "15");
    world.publish(delayed).unwrap();
    assert_eq!(world.counts("a"), (2, 1));
    world
}

fn delivered_after(world: &mut World, time: Duration) -> Vec<u64> {
    world.wait(time);
    world
        .respond_to_all(202)
        .iter()
        .map(|one| number(&one.event))
        .collect()
}

#[test]
fn waits_and_retention_ignore_the_clocks_of_changing_leaders() {
    for seed in 0..20 {
        let (mut world, mut random) = (waiting(), SmallRng::seed_from_u64(seed));
        for (time, delivered, dead_letters) in [
            (Duration::ZERO, &[][..], 1),
            (14 * SECOND, &[2], 1),
            (SECOND, &[3], 1),
            (RETENTION - 16 * SECOND, &[], 1),
            (SECOND, &[], 0),
        ] {
            world.crash();
            world.jump(random.random_range(-MONTH..MONTH));
            assert_eq!(delivered_after(&mut world, time), delivered, "seed {seed}");
            assert_eq!(world.counts("a").1, dead_letters, "seed {seed}");
        }
        assert_eq!(world.engine.take_erasures().len(), 1);
    }
}

#[test]
fn an_outage_ends_delays_but_no_retention_time() {
    let mut world = waiting();
    for (count, dead_letters) in [(2, 1), (0, 1), (0, 0)] {
        world.outage(MONTH as u64);
        assert_eq!(delivered_after(&mut world, SECOND).len(), count);
        world.wait(RETENTION / 3);
        assert_eq!(world.counts("a"), (0, dead_letters));
    }
}

#[test]
fn times_from_an_earlier_release_neither_erase_nor_hold_events() {
    for (jump, delivered, dead_letters) in [(-MONTH, 2, 1), (MONTH, 1, 2)] {
        let mut world = waiting();
        world.engine.now = world.engine.now.saturating_add_signed(jump);
        world.engine.outages.measured_since = world.engine.now;
        for _ in 0..2 {
            world.crash();
            world.wait(8 * SECOND);
        }
        assert_eq!(delivered_after(&mut world, SECOND).len(), delivered);
        assert_eq!(world.counts("a"), (0, dead_letters));
        world.wait(RETENTION);
        assert_eq!(world.counts("a"), (0, 0));
    }
}

#[test]
fn dates_and_schedules_follow_a_corrected_clock() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    for (jump, date) in [
        (MONTH, "2027-02-14T08:00:00Z"),
        (-MONTH, "2027-01-15T08:00:00Z"),
    ] {
        world.jump(jump);
        world.publish(event(1, "t", 1)).unwrap();
        let sent = world.respond_to_all(202).remove(0).event;
        assert_eq!(sent.get("knativearrivaltime"), Some(date));
        for count in [1, 0] {
            let due = world.engine.date() / 1000;
            world.engine.enqueue(&key("a"), due, event(2, "t", 1), 0);
            world.result().unwrap();
            assert_eq!(world.respond_to_all(202).len(), count);
        }
    }
}

#[test]
fn the_backlog_of_a_missing_trigger_is_kept_for_a_time() {
    let mut world = waiting();
    let lose = |world: &mut World, time| {
        world.settings.subscriptions.clear();
        world.crash();
        world.wait(time);
    };
    lose(&mut world, SECOND);
    world.set("a", Some(any()));
    world.settle();
    assert_eq!(world.counts("a"), (2, 1));
    for is_erased in [false, true] {
        lose(&mut world, ORPHAN_RETENTION / 2);
        assert_eq!(
            (world.files.is_empty(), world.records.is_empty()),
            (is_erased, is_erased)
        );
    }
    assert_eq!(world.engine.take_erasures().len(), 1);
}
