//! Idempotency keys.

use euston_shares::Ledger;

use super::*;

fn send(world: &mut World, source: &str, key: &str, waiter: u64) {
    let mut event = event(waiter, "t", 3000);
    event.set("source", source);
    world
        .engine
        .publish_once(Producer::User, &broker(), event, Some(key), waiter);
}

/// The backlog after a publish.
fn backlog(world: &mut World, source: &str, key: &str) -> Result<u64, RefusalKind> {
    send(world, source, key, 0);
    world.result().map_err(|refusal| refusal.kind())?;
    Ok(world.counts("a").0)
}

#[test]
fn a_key_holds_per_source_for_ten_minutes_of_running_time() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    assert_eq!(backlog(&mut world, "s", "1"), Ok(1));
    world.wait(59 * SECOND);
    assert_eq!(backlog(&mut world, "s", "2"), Ok(2));
    assert_eq!(backlog(&mut world, "t", "2"), Ok(3));
    world.outage(3_600_000);
    world.wait(600 * SECOND);
    assert_eq!(backlog(&mut world, "s", "2"), Ok(3));
    world.wait(SECOND);
    assert!(world.side.is_empty());
    assert_eq!(backlog(&mut world, "s", "2"), Ok(4));
}

#[test]
fn a_refusal_keeps_no_key_and_no_key_is_forgotten_for_another() {
    let mut world = World::new(4000, vec![("a", any())]);
    assert_eq!(backlog(&mut world, "s", "1"), Ok(1));
    assert_eq!(backlog(&mut world, "s", "2"), Err(RefusalKind::Full));
    world.respond_to_all(202);
    assert_eq!(backlog(&mut world, "s", "2"), Ok(1));

    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world.engine.keys.shares = Ledger::new(100, 0);
    let accepted = (0..200)
        .filter(|n| backlog(&mut world, "s", &n.to_string()).is_ok())
        .count();
    assert!((50..100).contains(&accepted), "{accepted}");
    assert_eq!(backlog(&mut world, "s", "0"), Ok(accepted as u64));
    world.wait(660 * SECOND);
    assert!(backlog(&mut world, "s", "new").is_ok());
}

#[test]
fn producers_that_repeat_through_crashes_store_each_event_once() {
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    for round in 0..12 {
        for n in 0..2000 {
            if !world.responses.contains_key(&n) && !world.responses.contains_key(&(n + 2000)) {
                send(&mut world, "s", &n.to_string(), n);
                send(&mut world, "s", &n.to_string(), n + 2000);
            }
        }
        world.begin_commit();
        match round % 4 {
            _ if round == 11 => world.settle(),
            0 => drop(world.apply()),
            1 if world.apply() => world.engine.end_commit(),
            _ => {}
        }
        world.crash();
    }
    assert_eq!(world.counts("a"), (2000, 0));
}
