//! Servers whose clocks differ and jump in both directions, and which restart. True time is the oracle.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::Timeline;
use crate::decide::clock::{PERIODS_MAX, Sample};
use crate::records::clock::Clock;
use crate::records::history::SECOND;

const START: u64 = 1_800_000_000 * SECOND;
const MONTH: i64 = 30 * 86_400;
const SKEWS: [i64; 6] = [-MONTH, -3600, -20, 20, 3600, MONTH];

struct World {
    record: Clock,
    now: u64,
    measured: u64,
    /// In seconds, for each server.
    skews: Vec<i64>,
    /// The true time and the log time of a change in each second.
    changes: Vec<(u64, u64)>,
}

impl World {
    fn new(servers: usize, latest: u64) -> Self {
        let mut world = Self {
            record: Clock::after(latest),
            now: START,
            measured: 0,
            skews: vec![0; servers],
            changes: Vec::new(),
        };
        world.restart(0);
        world.run(100);
        world
    }

    fn sample(&self, server: usize) -> Sample {
        Sample {
            measured: self.measured,
            system: (self.now).saturating_add_signed(self.skews[server] * SECOND.cast_signed()),
        }
    }

    /// All servers stop, and the first one resumes the time.
    fn restart(&mut self, seconds: u64) {
        self.now += seconds * SECOND;
        self.record.resume(self.sample(0).system, 0);
        self.measured = self.record.now;
    }

    fn run(&mut self, seconds: usize) {
        let members = Vec::from_iter(0..self.skews.len() as u64);
        for second in 0..seconds {
            (self.now, self.measured) = (self.now + SECOND, self.measured + SECOND);
            let time = self.record.read(self.sample(second % members.len()));
            self.changes.push((self.now, time));
            for member in &members {
                self.record
                    .tick(*member, &members, self.sample(*member as usize), time);
            }
        }
    }

    fn timeline(&self) -> Timeline {
        Timeline::new(&self.record, self.measured)
    }

    /// Checks every age, and returns the numbers of changes whose date is uncertain, and wrong without that.
    fn check(&self) -> (usize, usize) {
        let (timeline, mut counts) = (self.timeline(), (0, 0));
        for (age, (date, time)) in self.changes.iter().rev().enumerate() {
            assert_eq!(timeline.age(*time), age as u64 * SECOND);
            match timeline.alternatives(*date, false).is_empty() {
                true => counts.1 += usize::from(timeline.time(*date) != *time),
                false => counts.0 += 1,
            }
        }
        counts
    }
}

#[test]
fn wrong_clocks_change_no_age_and_after_their_correction_no_date() {
    for seed in 0..200 {
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let servers = *[1, 3, 5].choose(&mut random).unwrap();
        let mut world = World::new(servers, 0);
        for _ in 0..10 {
            world.skews[random.random_range(0..servers)] = *SKEWS.choose(&mut random).unwrap();
            if random.random() {
                world.restart(random.random_range(1..10_000));
            }
            world.run(random.random_range(1..40));
            let (_, wrong) = world.check();
            assert!(wrong == 0 || servers == 1);
            world.skews.fill(0);
            world.run(random.random_range(1..40));
            let timeline = world.timeline();
            for (date, time) in &world.changes {
                assert_eq!((timeline.date(*time), timeline.time(*date)), (*date, *time));
            }
        }
    }
}

#[test]
fn only_a_run_that_never_had_the_right_time_is_uncertain() {
    for skew in [-MONTH, -3600, 3600, MONTH] {
        for (starts_wrong, uncertain) in [(true, 10), (false, 0)] {
            let mut world = World::new(1, 0);
            world.skews[0] = if starts_wrong { skew } else { 0 };
            world.restart(60);
            world.skews[0] = skew;
            world.run(10);
            world.skews[0] = 0;
            world.restart(60);
            world.run(100);
            // The last change before the outage is at the edge of the uncertain span.
            let edge = usize::from(starts_wrong);
            assert_eq!(world.check(), (uncertain + edge, 0), "{skew}");
        }
    }
}

#[test]
fn a_date_from_before_a_lasting_step_has_both_meanings() {
    for skew in SKEWS {
        let mut world = World::new(1, 0);
        let (date, time) = world.changes[50];
        world.skews[0] = skew;
        world.run(5);
        assert_eq!(world.timeline().alternatives(date, false), [time]);
    }
}

#[test]
fn times_that_an_earlier_release_stored_in_the_future_affect_no_later_change() {
    let (past, future) = (START - 3600 * SECOND, START + 3600 * SECOND);
    let world = World::new(1, future);
    let timeline = world.timeline();
    assert!(world.check() == (0, 0) && world.changes[0].1 > future);
    assert!(timeline.is_postdated(future) && !timeline.is_postdated(past));
    assert_eq!(
        [past, future].map(|time| timeline.age(time)),
        [100 * SECOND; 2]
    );
    assert_eq!(timeline.time(past), past);
}

#[test]
fn time_passes_and_the_record_is_bounded_on_a_server_that_restarts_often() {
    let mut world = World::new(1, 0);
    for round in 0..1000 {
        world.skews[0] = if round == 500 { MONTH } else { 0 };
        world.restart(5);
        world.run(2);
    }
    assert_eq!(world.record.periods.len(), PERIODS_MAX);
    assert!((2100 * SECOND..=world.now - START).contains(&world.timeline().age(START)));
}
