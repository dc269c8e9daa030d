//! When commits begin.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// Runs producers that each publish again up to `pause` after a response, against commits that take 3 ms. Returns the commits, the
/// events, and the longest time to a response.
fn closed_loop(seed: u64, producers: u64, pause: u64) -> (u64, u64, u64) {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut world = World::new(u64::MAX, vec![("a", any())]);
    world.control("a", |controls| controls.is_paused = true);
    world.settle();
    let began = world.engine.now;
    let mut ready = BTreeSet::from_iter((0..producers).map(|one| (began + one % 6, one)));
    let (mut sent, mut ends_at) = (HashMap::new(), 0);
    let (mut commits, mut events, mut longest) = (0, 0, 0);
    for now in began..began + 1000 {
        world.engine.now = now;
        if now == ends_at && world.apply() {
            world.engine.end_commit();
            world.collect();
            for (producer, result) in std::mem::take(&mut world.responses)
                .into_iter()
                .collect::<BTreeMap<_, _>>()
            {
                result.unwrap();
                (events, longest) = (events + 1, longest.max(now - sent[&producer]));
                ready.insert((now + random.random_range(1..=pause), producer));
            }
        }
        while let Some((_, producer)) = ready.first().copied().filter(|(at, _)| *at <= now) {
            ready.pop_first();
            sent.insert(producer, now);
            let event = event(producer, "t", 1);
            world
                .engine
                .publish(Producer::User, &broker(), event, producer);
        }
        if world.engine.next_commit().is_some_and(|due| due <= now) {
            world.begin_commit();
            (commits, ends_at) = (commits + 1, now + 3);
        }
    }
    (commits, events, longest)
}

#[test]
fn many_producers_share_commits_and_a_few_do_not_wait_for_each_other() {
    for seed in 0..5 {
        let (commits, events, longest) = closed_loop(seed, 64, 2);
        assert!(
            events >= 48 * commits && events > 11_500 && longest <= 8,
            "{commits} {events} {longest}"
        );
        // The commit in progress, the wait and the next commit.
        assert!(closed_loop(seed, 64, 20).2 <= 3 + 6 + 3);
        assert!(closed_loop(seed, 8, 2).2 <= 5);
    }
}
