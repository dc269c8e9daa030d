mod clocks;
mod commits;
mod controls;
mod keys;
mod outbox;
mod shares;
mod waiting;

use std::collections::HashMap;
use std::time::Duration;

use euston_events::config::{Name, Subscription};
use euston_events::link::Deliver;
use euston_events::{DELAY_ATTRIBUTE, Filter, RefusalKind};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::retention::ORPHAN_RETENTION;
use super::world::{LINK, RETENTION, World, any, broker, event, key, number, trigger};
use super::{Disposal, Producer};
use crate::records::Entry;

const SECOND: Duration = Duration::from_secs(1);

fn of_type(type_: &str) -> Subscription {
    trigger(Filter::Exact("type".into(), type_.into()))
}

/// Random interleavings. Returns how often each Trigger has taken each event, and the accepted events.
fn simulate(seed: u64, has_crashes: bool) -> (HashMap<(String, u64), u32>, Vec<u64>) {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut world = World::new(u64::MAX, vec![("all", any()), ("even", of_type("0"))]);
    let mut taken = HashMap::new();
    let mut take = |deliver: &Deliver| {
        let number = number(&deliver.event);
        assert!(
            deliver
                .event
                .data
                .iter()
                .take(9)
                .all(|byte| *byte == number as u8)
        );
        *taken.entry((deliver.name.clone(), number)).or_default() += 1;
    };
    let (results, mut disposal) = (random.random_range(1..12), 1 << 32);
    let mut release = "0".to_owned();
    for step in 1..1500 {
        world.collect();
        match random.random_range(0..12 + results) {
            0..4 => {
                let bytes = [0, 100, 3000, 40_000, 1_000_000][random.random_range(0..41) / 10];
                let mut event = event(step, &(step % 2).to_string(), bytes);
                event.set("release", &release);
                if random.random_ratio(1, 4) {
                    event.set(DELAY_ATTRIBUTE, random.random_range(0..100).to_string());
                }
                world.engine.publish(Producer::User, &broker(), event, step);
            }
            4 | 5 => world.begin_commit(),
            6 | 7 if world.apply() => match has_crashes && random.random_ratio(1, 15) {
                true => world.crash(),
                false => world.engine.end_commit(),
            },
            8 | 9 if !world.reads.is_empty() => {
                world.read(random.random_range(0..world.reads.len()))
            }
            10 => {
                world.engine.now += [10, 700, 40_000][random.random_range(0..21) / 10];
                world.engine.tick();
            }
            11 => match random.random_range(0..12) {
                0 if has_crashes => world.outage(random.random_range(0..2_u64) << 32),
                7 => world.jump(random.random_range(-1 << 32..1 << 32)),
                1 | 2 => {
                    disposal += 1;
                    world
                        .engine
                        .dispose(&key("all"), Disposal::Replay, 5, disposal);
                }
                3 => world.set("other", random.random_bool(0.5).then(any)),
                4 => {
                    disposal += 1;
                    world.engine.purge(&key("other"), disposal);
                }
                5 | 6 => {
                    release = random.random_range(0..3).to_string();
                    let current = Filter::Exact("release".into(), release.clone());
                    let filter = Filter::All(vec![of_type("0").filter, current]);
                    world.set_with("even", trigger(filter), |controls| {
                        controls.withheld = vec![any().filter];
                    });
                }
                _ => {}
            },
            12.. if !world.deliveries.is_empty() => {
                let index = random.random_range(0..world.deliveries.len());
                let deliver = world.deliveries.swap_remove(index);
                let status = [202, 202, 202, 500, 400, 429][random.random_range(0..6)];
                // The result of an abandoned delivery is lost, which is a failure.
                if status == 202 && (has_crashes || world.engine.flights.contains_key(&deliver.id))
                {
                    take(&deliver);
                }
                world.respond(&deliver, status, None);
            }
            _ => {}
        }
    }
    if world.apply() {
        world.engine.end_commit();
    }
    world.set("other", None);
    world.set("even", Some(of_type("0")));
    world.respond_to_all(500);
    while [world.counts("all"), world.counts("even")] != [(0, 0); 2] {
        world.respond_to_all(202).iter().for_each(&mut take);
        world.wait(SECOND);
        for name in ["all", "even"] {
            world
                .engine
                .dispose(&key(name), Disposal::Replay, u64::MAX, 0);
            world.result().unwrap();
        }
    }
    world.wait(ORPHAN_RETENTION);
    assert_eq!(
        (world.files.len(), world.records.len()),
        (0, 2),
        "seed {seed}"
    );
    assert_eq!(world.engine.routes[&broker()].bytes, 0);
    assert!(world.engine.namespace_bytes.is_empty());
    assert_eq!(
        world.engine.flight_bytes.free(),
        super::deliver::FLIGHT_BYTES_MAX
    );
    let accepted = world
        .responses
        .iter()
        .filter(|(id, result)| **id < 1 << 32 && result.is_ok());
    (taken, accepted.map(|(id, _)| *id).collect())
}

#[test]
fn every_accepted_event_is_delivered_and_only_a_crash_repeats_one() {
    for seed in 0..40 {
        let has_crashes = seed % 2 == 0;
        let (taken, accepted) = simulate(seed, has_crashes);
        assert!(accepted.len() > 50, "seed {seed}");
        for number in accepted {
            let count = |name: &str| taken.get(&(name.to_owned(), number)).copied().unwrap_or(0);
            let most = if has_crashes { 1 } else { u32::MAX };
            let found = (count("all").min(most), count("even").min(most));
            assert_eq!(
                found,
                (1, (number % 2 == 0).into()),
                "seed {seed}, event {number}"
            );
        }
    }
}

#[test]
fn retries_survive_a_new_leader_and_end_at_the_sink_and_then_in_the_dead_letters() {
    let mut config = any();
    config.delivery.dead_letter_sink = Some("http://sink".into());
    let mut world = World::new(u64::MAX, vec![("a", config)]);
    world.publish(event(1, "t", 10)).unwrap();
    for delay in [1000, 2000] {
        assert_eq!(world.respond_to_all(503).len(), 1);
        world.crash();
        world.wait(Duration::from_millis(delay - 2));
        assert!(world.deliveries.is_empty());
        world.wait(Duration::from_millis(1 + delay / 5));
    }
    assert_eq!(world.respond_to_all(503)[0].url, "http://worker");
    let letter = world.respond_to_all(400).remove(0);
    assert_eq!(
        (letter.url.as_str(), letter.wants_reply),
        ("http://sink", false)
    );
    assert_eq!(world.counts("a"), (0, 1));
    let parts = world.engine.dead_letter_parts(&key("a"), 1 << 20).unwrap();
    let kept = Entry::split_off(&mut world.content(&parts)).unwrap();
    assert_eq!(kept.open().unwrap().event, letter.event);
    let errors =
        ["dest", "code", "data"].map(|end| letter.event.get(&format!("knativeerror{end}")));
    assert_eq!(errors, ["http://worker", "503", "bm8="].map(Some));
    assert_eq!(world.status("a").failures, 4);
}

#[test]
fn a_dead_subscriber_delays_no_other_and_a_lost_node_uses_no_retry() {
    let mut world = World::new(u64::MAX, vec![("dead", any()), ("live", any())]);
    for n in 0..100 {
        world.publish(event(n, "t", 10)).unwrap();
        let live = world.deliveries.iter().position(|one| one.name == "live");
        let live = world.deliveries.remove(live.unwrap());
        assert_eq!(number(&live.event), n);
        world.respond(&live, 200, None);
    }
    for _ in 0..10 {
        world.engine.remove_link(LINK);
        world.engine.add_link(LINK, "node");
        world.wait(SECOND);
    }
    assert_eq!(
        [world.counts("dead"), world.counts("live")],
        [(100, 0), (0, 0)]
    );
    assert_eq!(world.status("dead").failures, 0);
}

#[test]
fn a_refused_event_is_not_stored_and_a_full_broker_still_takes_replies() {
    let mut world = World::new(2500, vec![("a", of_type("t")), ("b", of_type("reply"))]);
    let refusal = |world: &mut World, from, bytes| {
        let refusal = world.publish_from(from, event(9, "t", bytes)).err();
        refusal.map(|refusal| refusal.kind())
    };
    for (from, bytes, expected) in [
        (
            Producer::Pod(LINK, "other"),
            1,
            Some(RefusalKind::Forbidden),
        ),
        (
            Producer::Pod(LINK, "elsewhere"),
            1,
            Some(RefusalKind::Unavailable),
        ),
        (
            Producer::Delivery(LINK, 1),
            1,
            Some(RefusalKind::Unavailable),
        ),
        (Producer::User, 1 << 20, Some(RefusalKind::TooLarge)),
        (Producer::Pod(LINK, "partner"), 1000, None),
        (Producer::Pod(LINK, "shop"), 1000, None),
        (Producer::User, 1000, Some(RefusalKind::Full)),
    ] {
        assert_eq!(refusal(&mut world, from, bytes), expected);
    }
    assert_eq!(world.counts("a"), (2, 0));
    let first = world.deliveries.remove(0);
    world.respond(&first, 200, Some(event(3, "reply", 1000)));
    assert_eq!(world.counts("a"), (2, 0), "the reply is not durable yet");
    world.settle();
    assert_eq!([world.counts("a"), world.counts("b")], [(1, 0); 2]);
    world.respond_to_all(202);
    world.engine.set_quota("shop", Some(500));
    assert_eq!(
        refusal(&mut world, Producer::User, 1000),
        Some(RefusalKind::Full)
    );
    world.engine.free_bytes = 0;
    assert_eq!(
        refusal(&mut world, Producer::User, 1),
        Some(RefusalKind::Full)
    );
}

#[test]
fn the_backlog_of_a_namespace_leaves_disk_space_to_others() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world.publish(event(1, "t", 20_000)).unwrap();
    world.engine.free_bytes = 2_000;
    assert!(world.publish(event(2, "t", 1)).is_err());
    world.respond_to_all(202);
    world.publish(event(3, "t", 1)).unwrap();
}

#[test]
fn a_loop_of_replies_ends_in_a_dead_letter() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    let mut first = event(1, "t", 1);
    first.set("traceparent", "00-1-2-01");
    world.publish(first).unwrap();
    let mut rounds = 0;
    while let Some(deliver) = world.deliveries.pop() {
        assert_eq!(deliver.event.get("traceparent"), Some("00-1-2-01"));
        assert_eq!(deliver.event.get("knativebrokerttl"), None);
        world.respond(&deliver, 200, Some(event(2, "t", 1)));
        world.settle();
        rounds += 1;
    }
    assert_eq!((rounds, world.counts("a")), (255, (0, 1)));
}

#[test]
fn old_events_become_dead_letters_which_expire_and_an_idle_trigger_has_no_timer() {
    let mut config = any();
    config.subscriber = None;
    let mut world = World::new(u64::MAX, vec![("a", config)]);
    world.settle();
    assert_eq!(world.engine.next_tick(), None);
    for n in 0..50 {
        world.publish(event(n, "t", 5000)).unwrap();
    }
    world.crash();
    world.wait(RETENTION - SECOND);
    assert_eq!(world.counts("a"), (50, 0));
    world.wait(SECOND);
    assert_eq!(world.counts("a"), (0, 50));
    world.engine.dispose(&key("a"), Disposal::Delete, 20, 0);
    assert_eq!((world.result(), world.counts("a")), (Ok(20), (0, 30)));
    world.wait(RETENTION);
    assert_eq!(world.counts("a"), (0, 0));
    world.wait(60 * SECOND);
    assert!(world.files.is_empty() && world.deliveries.is_empty());
    assert_eq!(world.engine.next_tick(), None);
}

#[test]
fn a_sequence_number_is_enqueued_once_on_any_leader() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world.engine.enqueue(&key("a"), 5, event(5, "t", 1), 1);
    world.begin_commit();
    world.crash();
    for sequence in [5, 5, 4, 6] {
        world
            .engine
            .enqueue(&key("a"), sequence, event(sequence, "t", 1), 0);
        world.result().unwrap();
        world.crash();
    }
    let numbers = world
        .respond_to_all(202)
        .into_iter()
        .map(|one| number(&one.event));
    let mut numbers: Vec<_> = numbers.collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [5, 6]);
}

#[test]
fn a_changed_trigger_keeps_its_backlog_and_a_new_one_does_not() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    for n in 0..80 {
        world.publish(event(n, "t", 1_000_000)).unwrap();
    }
    world.set("a", Some(of_type("u")));
    assert_eq!(world.counts("a"), (80, 0));
    let uid = "2".into();
    world.set("a", Some(Subscription { uid, ..any() }));
    assert_eq!(world.engine.progress(&key("a")), None);
    world.begin_commit();
    world.apply();
    assert!(
        !world.files.is_empty(),
        "one commit removes only some files"
    );
    world.crash();
    world.settle();
    assert_eq!(
        (world.counts("a"), world.files.len(), world.records.len()),
        ((0, 0), 0, 1)
    );
}

#[test]
fn an_event_for_many_triggers_is_accepted_after_all_its_commits() {
    let names: Vec<String> = (0..600).map(|n| n.to_string()).collect();
    let mut world = World::new(
        u64::MAX,
        names.iter().map(|name| (&**name, any())).collect(),
    );
    world.settle();
    world
        .engine
        .publish(Producer::User, &broker(), event(1, "t", 20_000), 0);
    while world.responses.is_empty() {
        world.begin_commit();
        world.apply();
        world.engine.end_commit();
        world.collect();
    }
    world.crash();
    assert_eq!(world.respond_to_all(202).len(), 600);
}

#[test]
fn a_namespace_that_outpaces_the_data_log_leaves_room_for_another() {
    let mut world = World::new(u64::MAX, vec![("all", trigger(Filter::All(Vec::new())))]);
    let (quiet, mut its_trigger) = (Name::new("quiet", "default"), key("all"));
    its_trigger.name.namespace.clone_from(&quiet.namespace);
    let World {
        engine, settings, ..
    } = &mut world;
    engine.set_broker(&quiet, settings.brokers.get(&broker()).cloned());
    engine.set_subscription(
        &its_trigger,
        settings.subscriptions.get(&key("all")).cloned(),
    );
    for id in 1..=40 {
        engine.publish(Producer::User, &broker(), event(id, "a", 1_000_000), id);
    }
    engine.publish(Producer::User, &quiet, event(0, "a", 10), 0);
    assert!(world.result().is_ok());
    let refusal = world.responses[&40].as_ref().unwrap_err();
    assert_eq!(refusal.kind(), RefusalKind::Unavailable);
}
