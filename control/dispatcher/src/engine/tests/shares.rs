//! What namespaces and Triggers leave to each other.

use super::*;

/// The namespace `shop` with twenty Triggers, and the Broker of a namespace with one.
fn with_neighbour() -> (World, Name) {
    let names = Vec::from_iter((0..20).map(|n| n.to_string()));
    let mut world = World::new(
        u64::MAX,
        names.iter().map(|name| (&**name, any())).collect(),
    );
    let (quiet, mut trigger) = (Name::new("quiet", "default"), key("a"));
    trigger.name.namespace.clone_from(&quiet.namespace);
    world
        .engine
        .set_broker(&quiet, world.settings.brokers.get(&broker()).cloned());
    world.engine.set_subscription(
        &trigger,
        world.settings.subscriptions.get(&key("0")).cloned(),
    );
    world.settle();
    (world, quiet)
}

#[test]
fn a_quiet_namespace_is_in_the_next_commit_which_is_small() {
    let (mut world, quiet) = with_neighbour();
    world.wait(10 * SECOND);
    for n in 1..=10 {
        world
            .engine
            .publish(Producer::User, &broker(), event(n, "t", 100_000), n);
    }
    world
        .engine
        .publish(Producer::User, &quiet, event(0, "t", 10), 0);
    world.begin_commit();
    world.apply();
    world.engine.end_commit();
    world.collect();
    assert_eq!(world.responses.get(&0), Some(&Ok(0)));
    assert!(world.files.values().map(Vec::len).sum::<usize>() < 400_000);
}

#[test]
fn the_limit_on_bytes_in_flight_applies_to_the_namespace_that_uses_them() {
    let (mut world, quiet) = with_neighbour();
    for n in 1..=16 {
        world.publish(event(n, "t", 240_000)).unwrap();
    }
    assert!(std::mem::take(&mut world.deliveries).len() < 280);
    for n in 1..=16 {
        world
            .engine
            .publish(Producer::User, &quiet, event(n, "t", 10), n);
    }
    assert_eq!(world.respond_to_all(202).len(), 16);
}

#[test]
fn the_dead_letters_of_one_trigger_leave_room_for_another_and_are_named() {
    let mut world = World::new(100_000, vec![("bad", of_type("b")), ("good", of_type("g"))]);
    while world.publish(event(1, "b", 100)).is_ok() {}
    while !world.respond_to_all(400).is_empty() {}
    for n in 0..20 {
        world.publish(event(n, "g", 100)).unwrap();
    }
    for (type_, bytes) in [("b", 1), ("g", 20_000)] {
        let refusal = world.publish(event(1, type_, bytes)).unwrap_err();
        assert!(refusal.message.contains("the Trigger bad has"), "{refusal}");
    }
}
