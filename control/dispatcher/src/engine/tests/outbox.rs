//! The events of SQL transactions.

use std::collections::BTreeSet;

use bytes::Bytes;
use euston_data_log::internal::SideRecord;
use euston_events::Event;
use euston_events::outbox::{self, Entries};
use prost::Message;

use super::waiting::delayed;
use super::*;

fn commit(world: &mut World, uid: &str, events: &[(&str, Event)]) {
    let entries = events.iter().map(|(broker, event)| outbox::Entry {
        broker: (*broker).into(),
        event: event.encode_to_vec().into(),
    });
    let record = Entries {
        entries: entries.collect(),
        namespace_uid: uid.into(),
        stored_at: 0,
    };
    let (name, record) = (
        format!("shop/db/{}", number(&events[0].1)),
        Bytes::from(record.encode_to_vec()),
    );
    world
        .side
        .insert(SideRecord::Outbox(name.clone()), record.clone());
    world.route_outbox(vec![(name, record)]);
}

fn delivered(world: &mut World) -> Vec<u64> {
    world
        .respond_to_all(202)
        .iter()
        .map(|one| number(&one.event))
        .collect()
}

#[test]
fn an_event_waits_for_its_broker_and_its_triggers_and_holds_back_no_other() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    commit(
        &mut world,
        "",
        &[("late", event(1, "t", 1)), ("default", event(2, "t", 1))],
    );
    assert_eq!(delivered(&mut world), [2]);
    world.crash();
    let config = world.settings.brokers.get(&broker()).cloned();
    world.engine.set_broker(&Name::new("shop", "late"), config);
    world.wait(SECOND);
    world.set(
        "b",
        Some(Subscription {
            broker: Some("late".into()),
            ..any()
        }),
    );
    world.wait(5 * SECOND);
    assert_eq!((delivered(&mut world), world.side.len()), (vec![1], 0));
}

#[test]
fn the_first_broker_of_a_cluster_waits_for_its_triggers_too() {
    let mut world = World::new(u64::MAX, Vec::new());
    commit(&mut world, "", &[("default", event(1, "t", 1))]);
    world.crash();
    world.set("a", Some(any()));
    world.wait(5 * SECOND);
    assert_eq!(delivered(&mut world), [1]);
}

#[test]
fn the_limits_of_a_broker_on_one_event_refuse_no_committed_one() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world
        .settings
        .brokers
        .get_mut(&broker())
        .unwrap()
        .event_bytes_max = 100;
    world.crash();
    commit(
        &mut world,
        "",
        &[
            ("default", event(1, "t", 1000)),
            ("default", delayed(2, "48h")),
        ],
    );
    assert_eq!(delivered(&mut world), [1]);
    world.wait(2 * RETENTION + SECOND);
    assert_eq!(delivered(&mut world), [2]);
}

#[test]
fn a_later_namespace_of_the_same_name_gets_no_event() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    commit(&mut world, "former", &[("default", event(1, "t", 1))]);
    for left in [1, 0] {
        world.wait(400 * SECOND);
        assert_eq!((world.counts("a"), world.side.len()), ((0, 0), left));
    }
}

#[test]
fn seeded_crashes_and_a_full_broker_lose_no_event() {
    for seed in 0..12 {
        let (mut random, has_crashes) = (SmallRng::seed_from_u64(seed), seed > 1);
        let limit = [1 << 20, u64::MAX][seed as usize % 2];
        let (mut world, mut all) = (
            World::new(limit, vec![("a", any()), ("b", any())]),
            Vec::new(),
        );
        for n in 0..100 {
            let events = [0, 1, 2].map(|at| {
                (
                    "default",
                    event(3 * n + at, "t", random.random_range(0..80_000)),
                )
            });
            commit(&mut world, "", &events);
            match random.random_range(0..20) {
                0 | 1 if has_crashes => {
                    world.begin_commit();
                    if random.random() {
                        world.apply();
                    }
                    world.crash();
                }
                2 => all.extend(world.respond_to_all(202)),
                _ => world.engine.now += 100,
            }
        }
        for _ in 0..200 {
            world.wait(SECOND);
            all.extend(world.respond_to_all(202));
        }
        let distinct = BTreeSet::from_iter(all.iter().map(|one| (&one.name, number(&one.event))));
        assert_eq!((distinct.len(), world.side.len()), (600, 0), "seed {seed}");
        assert!(has_crashes || all.len() == 600, "seed {seed}");
    }
}
