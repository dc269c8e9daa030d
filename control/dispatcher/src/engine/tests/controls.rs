//! Pausing, purging, draining, structured mode and loops.

use euston_events::Event;
use euston_events::config::Phase;
use euston_events::link::Delivered;

use super::waiting::delayed;
use super::*;
use crate::engine::loops::REPLIES_MAX;
use crate::engine::world::LINK;

#[test]
fn a_purge_deletes_events_in_every_state_but_no_dead_letter() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world.control("a", |controls| controls.concurrency = Some(1));
    for status in [400, 500] {
        world.publish(event(1, "t", 10)).unwrap();
        world.respond_to_all(status);
    }
    for event in [event(2, "t", 10), event(3, "t", 10), delayed(4, "5")] {
        world.publish(event).unwrap();
    }
    for n in [5, 6] {
        world
            .engine
            .publish(Producer::User, &broker(), event(n, "t", 10), n);
        world.begin_commit();
    }
    world.engine.purge(&key("a"), 0);
    assert_eq!((world.result(), world.counts("a")), (Ok(5), (0, 1)));
    world.publish(event(7, "t", 10)).unwrap();
    let running = world.deliveries.remove(0);
    assert!(world.deliveries.is_empty(), "a purged delivery still runs");
    world.respond(&running, 200, Some(event(8, "t", 10)));
    world.settle();
    world.crash();
    world.wait(10 * SECOND);
    assert_eq!(number(&world.respond_to_all(202)[0].event), 7);
    assert_eq!(world.counts("a"), (0, 1));
}

#[test]
fn a_renamed_trigger_drains_without_a_duplicate_or_a_gap() {
    let mut world = World::new(u64::MAX, vec![("old", any()), ("new", any())]);
    let phase = |world: &World| world.engine.progress(&key("old")).unwrap().phase;
    world.control("new", |controls| controls.replaces = vec!["old".into()]);
    world
        .engine
        .publish(Producer::User, &broker(), event(1, "t", 1), 1);
    world.control("old", |controls| {
        (controls.is_draining, controls.is_paused) = (true, true)
    });
    world.publish(event(2, "t", 1)).unwrap();
    assert_eq!(world.respond_to_all(202).len(), 1);
    assert_eq!(
        (phase(&world), world.counts("old")),
        (Phase::Paused, (1, 0))
    );
    world.control("old", |controls| controls.is_paused = false);
    assert_eq!(phase(&world), Phase::Draining);
    assert_eq!(number(&world.respond_to_all(202)[0].event), 1);
    assert_eq!(phase(&world), Phase::Drained);
    world.control("old", |controls| {
        (controls.is_draining, controls.replaces) = (false, vec!["new".into()])
    });
    world.publish(event(3, "t", 1)).unwrap();
    assert_eq!(world.respond_to_all(202).len(), 1);
}

#[test]
fn a_structured_delivery_keeps_attributes_and_numbers() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world.control("a", |controls| controls.is_structured = true);
    let mut sent = event(1, "t", 0);
    sent.set("subject", "Müller a%2Fb");
    sent.set("datacontenttype", "application/json");
    sent.data = "[123456789012345678901234567890]".into();
    world.publish(sent.clone()).unwrap();
    let (headers, body) = world.deliveries[0].event.to_http();
    assert!(str::from_utf8(&body).unwrap().contains("Müller a%2Fb"));
    assert_eq!(Event::from_http(&headers, body).unwrap().data, sent.data);
}

#[test]
fn a_loop_of_replies_that_doubles_is_bounded_in_total() {
    let mut world = World::new(u64::MAX, vec![("a", any()), ("b", any())]);
    world.publish(event(1, "t", 1)).unwrap();
    let mut count = 0;
    while !world.deliveries.is_empty() {
        for deliver in std::mem::take(&mut world.deliveries) {
            world.respond(&deliver, 200, Some(event(2, "t", 1)));
            count += 1;
        }
        world.settle();
        assert!(count <= 2 * (1 + 2 * REPLIES_MAX));
    }
    assert!(world.status("a").last_error.unwrap().contains("loop"));
}

#[test]
fn before_a_stop_only_short_deliveries_start() {
    let mut world = World::new(
        u64::MAX,
        vec![("short", of_type("s")), ("long", of_type("l"))],
    );
    world.publish(event(1, "s", 1)).unwrap();
    world.respond_to_all(202);
    world.publish(event(2, "l", 1)).unwrap();
    world.engine.is_finishing = true;
    assert!(world.engine.has_long_flights());
    world.wait(10 * SECOND);
    world.respond_to_all(202);
    for type_ in ["s", "l"] {
        world.publish(event(3, type_, 1)).unwrap();
    }
    assert!(world.deliveries.len() == 1 && !world.engine.has_long_flights());
}

fn refuse(world: &mut World, status: u32, seconds: u64) {
    let id = world.deliveries.remove(0).id;
    let result = Delivered {
        id,
        status,
        ..Default::default()
    };
    world.engine.delivered(LINK, result, Some(seconds * 1000));
}

#[test]
fn the_retry_after_of_one_event_delays_only_that_event() {
    for status in [429, 503] {
        let mut world = World::new(u64::MAX, vec![("a", any())]);
        world.publish(event(0, "t", 1)).unwrap();
        for seconds in [3, 3600] {
            refuse(&mut world, status, seconds);
            (0..5).for_each(|_| world.wait(SECOND));
        }
        for n in 1..=10 {
            world.publish(event(n, "t", 1)).unwrap();
        }
        let delivered: usize = (0..10).map(|_| world.respond_to_all(202).len()).sum();
        assert_eq!((delivered, world.counts("a")), (10, (1, 0)));
    }
}

#[test]
fn a_trigger_that_waits_for_retry_after_still_tries_a_new_event() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    for n in 0..3 {
        world.publish(event(n, "t", 1)).unwrap();
        refuse(&mut world, 429, 3600);
        world.wait(3 * SECOND);
    }
    world.publish(event(3, "t", 1)).unwrap();
    world.wait(26 * SECOND);
    assert!(world.deliveries.is_empty());
    world.wait(SECOND);
    assert_eq!(number(&world.deliveries[0].event), 3);
}

#[test]
fn a_long_retry_after_is_reported_and_ends_with_a_pause_or_a_purge() {
    for is_purge in [false, true] {
        let mut world = World::new(u64::MAX, vec![("a", any())]);
        for n in 4..7 {
            world.publish(event(n, "t", 1)).unwrap();
            let id = world.deliveries.remove(0).id;
            world.engine.delivered(
                LINK,
                Delivered {
                    id,
                    status: 429,
                    ..Default::default()
                },
                Some(3_600_000),
            );
            world.wait(3 * SECOND);
        }
        assert!(
            world
                .status("a")
                .last_error
                .unwrap()
                .contains("Retry-After: 3600 s")
        );
        world.publish(event(2, "t", 1)).unwrap();
        assert!(world.deliveries.is_empty());
        if is_purge {
            world.engine.purge(&key("a"), 0);
            world.result().unwrap();
        } else {
            world.control("a", |controls| controls.is_paused = true);
            world.control("a", |controls| controls.is_paused = false);
        }
        world.publish(event(3, "t", 1)).unwrap();
        assert_eq!(number(&world.deliveries.last().unwrap().event), 3);
    }
}

#[test]
fn an_attempt_without_a_pod_does_not_count_towards_the_rate_limit() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world.control("a", |controls| controls.interval = Some(600 * SECOND));
    world.wait(600 * SECOND);
    for n in 0..2 {
        world.publish(event(n, "t", 1)).unwrap();
    }
    let id = world.deliveries.remove(0).id;
    world.engine.delivered(
        LINK,
        Delivered {
            id,
            is_postponed: true,
            ..Default::default()
        },
        None,
    );
    for expected in [1, 0] {
        world.wait(10 * SECOND);
        assert_eq!(world.respond_to_all(200).len(), expected);
    }
}

#[test]
fn a_new_leader_keeps_the_interval_of_a_rate_limit() {
    for is_stored in [true, false] {
        let mut world = World::new(u64::MAX, vec![("a", any())]);
        world.control("a", |controls| controls.interval = Some(600 * SECOND));
        for n in 0..2 {
            world.publish(event(n, "t", 1)).unwrap();
        }
        assert_eq!(world.deliveries.len(), 1);
        if is_stored {
            world.respond_to_all(202);
        }
        // Further leaders do not begin the wait again.
        for _ in 0..5 {
            world.crash();
            world.wait(110 * SECOND);
            assert!(world.deliveries.is_empty(), "{is_stored}");
        }
        world.wait(50 * SECOND);
        assert_eq!(world.deliveries.len(), 1, "{is_stored}");
    }
}

#[test]
fn events_of_a_withheld_filter_wait_for_its_return_or_their_retention_time() {
    for is_subscribed_again in [true, false] {
        let mut world = World::new(u64::MAX, vec![("a", any())]);
        world.control("a", |controls| controls.is_paused = true);
        for (n, type_) in (0..).zip([["y"; 50].as_slice(), &["x", "z"]].concat()) {
            world.publish(event(n, type_, 1)).unwrap();
        }
        world.wait(RETENTION / 2);
        world.set_with("a", of_type("x"), |controls| {
            controls.withheld = vec![of_type("y").filter];
            controls.interval = Some(SECOND);
        });
        for expected in [50, 51] {
            assert_eq!(number(&world.respond_to_all(202)[0].event), expected);
            world.wait(SECOND);
        }
        world.crash();
        world.wait(RETENTION / 4);
        let progress = world.engine.progress(&key("a")).unwrap();
        assert_eq!((progress.delayed, world.deliveries.len()), (50, 0));
        if is_subscribed_again {
            world.set("a", Some(of_type("y")));
            while !world.respond_to_all(202).is_empty() {}
        }
        world.wait(RETENTION / 4);
        let dead_letters = if is_subscribed_again { 0 } else { 50 };
        assert_eq!(world.counts("a"), (0, dead_letters));
    }
}
