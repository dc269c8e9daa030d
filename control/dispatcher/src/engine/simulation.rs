//! A seeded simulation of the engine against subscribers that are slow, limited, uneven or down, while the system clock jumps.
//!
//! Each run publishes a burst, and checks that every job runs once and none becomes a dead letter. `EUSTON_DISPATCH_SEEDS` sets
//! the number of seeds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use euston_events::config::Controls;
use euston_events::link::Delivered;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::Producer;
use super::world::{LINK, World, any, broker, event, number};

/// The duration of a job in milliseconds, from its number.
type Job = fn(u64, &mut SmallRng) -> u64;

/// What a worker does with a delivery while its slots are in use.
#[derive(Clone, Copy, Debug)]
enum Busy {
    /// As a pod: it waits up to this time, which the timeout excludes, and is then shed.
    Sheds(u64),
    /// As a server outside the cluster: it waits, and the timeout runs.
    Queues,
    /// It responds with 429.
    Refuses,
}

/// A rate above which a worker responds with 429.
#[derive(Clone, Copy, Debug)]
enum Limit {
    /// The time per token, and the number of tokens.
    Bucket(u64, u64),
    /// The length of a fixed window, and the jobs in each.
    Window(u64, usize),
}

#[derive(Clone, Debug)]
struct Scenario {
    events: u64,
    job: Job,
    slots: usize,
    busy: Busy,
    limit: Option<Limit>,
    retry_after: Option<u64>,
    /// When it has no pod, or refuses everything.
    down: Range<u64>,
    timeout: u64,
    controls: Controls,
}

struct Worker {
    /// When each slot is free.
    slots: Vec<u64>,
    /// When the token bucket is full.
    full_at: u64,
    /// The event and the time of each job.
    runs: Vec<(u64, Range<u64>)>,
    requests: u64,
    random: SmallRng,
}

impl Worker {
    /// Returns when it responds, and the status; none if the delivery is shed.
    fn receive(&mut self, scenario: &Scenario, event: u64, now: u64) -> (u64, Option<u32>) {
        self.requests += 1;
        let slot = self.slots.iter_mut().min().unwrap();
        let (start, is_down) = (now.max(*slot), scenario.down.contains(&now));
        let is_limited = match scenario.limit {
            Some(Limit::Bucket(each, size)) => self.full_at > now + each * (size - 1),
            Some(Limit::Window(length, count)) => {
                let first = self.runs.iter().nth_back(count - 1);
                first.is_some_and(|(_, time)| time.start / length == now / length)
            }
            None => false,
        };
        let deadline = match scenario.busy {
            _ if is_limited => return (now, Some(429)),
            Busy::Refuses if is_down || start > now => return (now, Some(429)),
            Busy::Sheds(_) if is_down => return (now, None),
            Busy::Sheds(wait) if start > now + wait => return (now + wait, None),
            Busy::Sheds(_) => start + scenario.timeout,
            _ => now + scenario.timeout,
        };
        if let Some(Limit::Bucket(each, _)) = scenario.limit {
            self.full_at = self.full_at.max(now) + each;
        }
        *slot = start + (scenario.job)(event, &mut self.random);
        self.runs.push((event, start..*slot));
        (
            deadline.min(*slot),
            Some(if *slot > deadline { 0 } else { 202 }),
        )
    }

    fn end(&self) -> u64 {
        *self.slots.iter().max().unwrap()
    }
}

impl Scenario {
    fn new(events: u64, slots: usize, busy: Busy, job: Job) -> Self {
        Self {
            events,
            job,
            slots,
            busy,
            limit: None,
            retry_after: None,
            down: 0..0,
            timeout: 60_000,
            controls: Controls::default(),
        }
    }

    fn run(&self, seed: u64) -> Worker {
        let mut config = any();
        (config.delivery.retries, config.delivery.timeout) =
            (0, Duration::from_millis(self.timeout));
        let mut world = World::new(u64::MAX, vec![("a", config)]);
        world.engine.random = SmallRng::seed_from_u64(seed);
        world.control("a", |controls| controls.clone_from(&self.controls));
        for n in 0..self.events {
            world
                .engine
                .publish(Producer::User, &broker(), event(n, "t", 1), n);
        }
        let random = SmallRng::seed_from_u64(!seed);
        let mut worker = Worker {
            slots: vec![0; self.slots],
            full_at: 0,
            runs: Vec::new(),
            requests: 0,
            random,
        };
        let mut clock = SmallRng::seed_from_u64(seed);
        let (began, mut responses) = (world.engine.now, BTreeMap::new());
        world.settle();
        while world.counts("a").0 > 0 {
            for deliver in std::mem::take(&mut world.deliveries) {
                let (at, status) =
                    worker.receive(self, number(&deliver.event), world.engine.now - began);
                responses.insert(
                    (began + at + worker.random.random_range(1..4), deliver.id),
                    status,
                );
            }
            let response = responses.first_key_value().map(|((at, _), _)| *at);
            world.engine.now = response
                .into_iter()
                .chain(world.engine.next_tick())
                .min()
                .unwrap()
                .max(world.engine.now);
            while let Some(first) = responses
                .first_entry()
                .filter(|one| one.key().0 <= world.engine.now)
            {
                let ((_, id), status) = first.remove_entry();
                let result = Delivered {
                    id,
                    status: status.unwrap_or(0),
                    is_postponed: status.is_none(),
                    ..Delivered::default()
                };
                world.engine.delivered(LINK, result, self.retry_after);
            }
            world.jump(
                clock.random_range(-3_000_000_000..3_000_000_000_i64)
                    - world.engine.calendar_offset,
            );
            world.wait(Duration::ZERO);
        }
        let mut events = Vec::from_iter(worker.runs.iter().map(|(event, _)| *event));
        events.sort_unstable();
        assert!(
            events.into_iter().eq(0..self.events),
            "seed {seed}: {self:?}"
        );
        assert_eq!(world.counts("a"), (0, 0), "seed {seed}: {self:?}");
        worker
    }

    /// The part of the capacity that was in use until 90 % of the jobs had started. The last ones cannot fill every slot.
    fn utilization(&self, worker: &Worker) -> f64 {
        let count = self.events * 9 / 10;
        let until = worker.runs[count as usize].1.start;
        let used = match self.limit {
            Some(Limit::Bucket(each, _)) => count * each,
            Some(Limit::Window(length, jobs)) => count * length / jobs as u64,
            None => {
                let times = worker
                    .runs
                    .iter()
                    .map(|(_, time)| time.end.min(until).saturating_sub(time.start));
                times.sum::<u64>() / self.slots as u64
            }
        };
        used as f64 / (until - (self.down.end - self.down.start)) as f64
    }

    fn check(&self) {
        let seeds = std::env::var("EUSTON_DISPATCH_SEEDS").map_or(2, |text| text.parse().unwrap());
        for seed in 0..seeds {
            let worker = self.run(seed);
            let (used, end, requests) = (self.utilization(&worker), worker.end(), worker.requests);
            println!("seed {seed}: {used:.2} used, {end} ms, {requests} requests: {self:?}");
            assert!(used >= 0.9);
        }
    }
}

const POD: Busy = Busy::Sheds(1000);
/// A Service that scales with its requests holds them longer.
const SCALED: Busy = Busy::Sheds(30_000);

#[test]
fn a_slow_worker_runs_each_job_once() {
    for busy in [POD, SCALED] {
        Scenario::new(40, 1, busy, |_, _| 10_000).check();
        Scenario::new(60, 3, busy, |_, _| 59_000).check();
        Scenario::new(1000, 40, busy, |_, _| 2000).check();
        Scenario {
            timeout: 3000,
            ..Scenario::new(40, 1, busy, |_, _| 1000)
        }
        .check();
    }
    Scenario::new(300, 1, Busy::Queues, |_, _| 2000).check();
    Scenario::new(600, 8, Busy::Queues, |_, _| 10_000).check();
}

#[test]
fn an_uneven_worker_stays_busy() {
    let jobs: [Job; 4] = [
        |_, random| random.random_range(10..4000),
        |_, random| if random.random_ratio(1, 10) { 8000 } else { 50 },
        |_, random| if random.random_ratio(1, 10) { 1 } else { 2000 },
        |number, _| if number < 30 { 1 } else { 2000 },
    ];
    for job in jobs {
        for (slots, busy) in [(1, POD), (20, POD), (4, SCALED), (8, Busy::Queues)] {
            Scenario::new(600, slots, busy, job).check();
        }
    }
}

#[test]
fn one_fast_response_does_not_lower_the_concurrency() {
    let scenario = Scenario::new(
        500,
        500,
        POD,
        |number, _| if number == 0 { 1 } else { 2000 },
    );
    assert!(scenario.run(0).end() < 12_500);
}

#[test]
fn a_limited_worker_gets_its_rate() {
    for retry_after in [None, Some(1000), Some(30_000)] {
        let limited = |events, limit| Scenario {
            limit: Some(limit),
            retry_after,
            ..Scenario::new(events, 50, Busy::Refuses, |_, _| 5)
        };
        limited(500, Limit::Bucket(500, 2)).check();
        limited(500, Limit::Bucket(500, 1)).check();
        limited(500, Limit::Window(1000, 2)).check();
        limited(600, Limit::Window(60_000, 100)).check();
        limited(100, Limit::Bucket(10_000, 5)).check();
        limited(3000, Limit::Bucket(20, 50)).check();
        let worker = limited(500, Limit::Window(1000, 2)).run(0);
        assert!(worker.end() < 300_000 && worker.requests < 650);
    }
    Scenario::new(500, 4, Busy::Refuses, |_, random| {
        random.random_range(100..2000)
    })
    .check();
    Scenario::new(200, 1, Busy::Refuses, |_, _| 10_000).check();
}

#[test]
fn events_wait_for_a_worker_that_is_down() {
    for busy in [POD, Busy::Refuses] {
        for down in [0..240_000, 20_000..260_000] {
            Scenario {
                down,
                ..Scenario::new(1000, 4, busy, |_, _| 1000)
            }
            .check();
        }
    }
}

#[test]
fn retry_after_pauses_a_trigger_whose_worker_refuses_everything() {
    let scenario = Scenario {
        down: 0..600_000,
        retry_after: Some(300_000),
        ..Scenario::new(100, 100, Busy::Refuses, |_, _| 5)
    };
    // 100 of them succeed, and 20 are the attempts after each longest pause.
    assert!(scenario.run(0).requests < 180);
}

#[test]
fn the_limits_of_a_trigger_are_reached_and_not_exceeded() {
    let mut scenario = Scenario::new(50, 1, Busy::Queues, |_, _| 50_000);
    scenario.controls.concurrency = Some(1);
    scenario.check();
    for (interval, last) in [(500_000, 100_000), (250, 50)] {
        let mut scenario = Scenario::new(201, 50, POD, |_, _| 0);
        scenario.controls.interval = Some(Duration::from_micros(interval));
        assert_eq!(scenario.run(0).end(), last);
    }
}
