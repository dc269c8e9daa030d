//! Delays and retries.

use std::collections::BTreeSet;

use prost::Message;

use super::*;
use crate::records::SubscriptionRecord;

pub(super) fn delayed(number: u64, delay: &str) -> euston_events::Event {
    let mut event = event(number, "t", 10);
    event.set(DELAY_ATTRIBUTE, delay);
    event
}

#[test]
fn delayed_events_arrive_on_time_under_any_leader() {
    let (mut world, mut random) = (
        World::new(u64::MAX, vec![("a", any())]),
        SmallRng::seed_from_u64(1),
    );
    let mut delays =
        Vec::from_iter((0..300).map(|n| random.random_range(1..86_400_000_u64 >> (n % 20))));
    delays.push(86_400_000);
    let began = world.engine.now;
    for delay in &delays {
        world
            .publish(delayed(*delay, &format!("{delay}ms")))
            .unwrap();
    }
    assert_eq!(world.engine.progress(&key("a")).unwrap().delayed, 301);
    assert_eq!(
        (world.status("a").queued, world.status("a").oldest),
        (0, None)
    );
    let mut count = 0;
    while let Some(due) = world.engine.next_tick() {
        world.wait(Duration::from_millis(due.saturating_sub(world.engine.now)));
        if random.random_ratio(1, 50) {
            world.crash();
            world.settle();
        }
        while !world.deliveries.is_empty() {
            for Deliver { event, .. } in world.respond_to_all(202) {
                let late = (world.engine.now - began).checked_sub(number(&event));
                assert!(late.is_some_and(|late| late <= 130), "{late:?}");
                assert_eq!(event.get(DELAY_ATTRIBUTE), None);
                count += 1;
            }
        }
    }
    assert_eq!(
        (count, world.counts("a"), world.files.len()),
        (301, (0, 0), 0)
    );
}

#[test]
fn an_invalid_delay_is_refused() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    for delay in ["", "-1", "-1s", "soon", "86401", "18446744073709551615"] {
        let refusal = world.publish(delayed(1, delay)).unwrap_err();
        assert_eq!(refusal.kind(), RefusalKind::Invalid, "{delay}");
    }
    assert_eq!(world.counts("a"), (0, 0));
}

/// Fails every delivery of the present moment, and returns their number.
fn fail_all(world: &mut World) -> usize {
    let counts = std::iter::repeat_with(|| world.respond_to_all(500).len());
    counts.take_while(|count| *count > 0).sum()
}

fn with_failed(count: u64, can_delay: bool) -> World {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world.engine.can_delay = can_delay;
    for n in 1..=count {
        world
            .engine
            .publish(Producer::User, &broker(), event(n, "t", 10), n);
    }
    assert_eq!(fail_all(&mut world) as u64, count);
    world
}

#[test]
fn retries_wait_on_disk_with_their_attempts_and_hold_back_no_other_event() {
    let mut world = with_failed(2500, true);
    assert!(world.records.values().all(|record| record.len() < 2000));
    world.publish(event(0, "t", 10)).unwrap();
    assert_eq!(world.respond_to_all(202).len(), 1);
    let mut retries = 0;
    for _ in 0..10 {
        world.crash();
        world.wait(SECOND);
        retries += fail_all(&mut world);
    }
    assert_eq!((retries, world.counts("a")), (5000, (0, 2500)));
}

#[test]
fn records_have_format_3_until_every_server_is_upgraded_and_are_then_delivered() {
    let mut world = with_failed(1000, false);
    assert!(
        world
            .publish(delayed(0, "1"))
            .unwrap_err()
            .message
            .contains("upgraded")
    );
    let record = SubscriptionRecord::decode(world.records["Trigger/shop/a/1"].clone()).unwrap();
    assert!(record.delays.is_empty() && !record.can_delay);
    let times = BTreeSet::from_iter(record.backlog.taken.iter().map(|one| one.due));
    assert!(times.len() > 100, "the delays have jitter");
    world.crash();
    world.engine.can_delay = true;
    world.wait(2 * SECOND);
    while !world.respond_to_all(202).is_empty() {}
    assert_eq!(world.counts("a"), (0, 0));
    world.crash();
    world.publish(delayed(0, "1")).unwrap();
}

#[test]
fn delays_end_when_an_earlier_server_joins_also_for_a_leader_that_has_not_seen_it() {
    let mut world = World::new(u64::MAX, vec![("a", any()), ("idle", of_type("other"))]);
    world.engine.set_can_delay(None);
    world.publish(delayed(0, "1")).unwrap();
    world.engine.set_can_delay(Some(false));
    for _ in 0..2 {
        let refusal = world.publish(delayed(1, "1")).unwrap_err();
        assert!(refusal.message.contains("upgraded"));
        world.crash();
        world.engine.set_can_delay(None);
    }
    world.wait(SECOND);
    assert_eq!(world.respond_to_all(202).len(), 1);
}
