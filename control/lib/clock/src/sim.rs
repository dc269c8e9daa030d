//! Seeded simulations of servers with jumping clocks, reboots, and slow or broken links.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::agreement::{Reading, agree};
use crate::{TOLERANCE, Timeline};

const START: Timestamp = Timestamp::constant(1_800_000_000, 0);
const HOUR: i64 = 3600;
const SKEWS: [i64; 8] = [0, 0, 90, -90, HOUR, -HOUR, 7200 * HOUR, -720 * HOUR];

struct Server {
    timeline: Timeline,
    skew: SignedDuration,
    booted: Duration,
}

struct Cluster {
    servers: Vec<Server>,
    /// The true time since [`START`].
    time: Duration,
    random: StdRng,
}

impl Cluster {
    fn new(size: usize, seed: u64) -> Self {
        let server = |_| Server {
            timeline: Timeline::new(START, Duration::ZERO),
            skew: SignedDuration::ZERO,
            booted: Duration::ZERO,
        };
        let mut cluster = Self {
            servers: (0..size).map(server).collect(),
            time: Duration::ZERO,
            random: StdRng::seed_from_u64(seed),
        };
        cluster.synchronize(0.0);
        cluster
    }

    fn read(&self, index: usize) -> Reading {
        let server = &self.servers[index];
        let wall = START + self.time + server.skew;
        Reading::new(&server.timeline, wall, self.time - server.booted)
    }

    fn age(&self, index: usize, stamp: Timestamp) -> Option<Duration> {
        (self.servers[index].timeline).age(stamp, self.read(index).cluster)
    }

    fn synchronize(&mut self, loss: f64) {
        let size = self.servers.len();
        for index in 0..size {
            let (own, mut peers) = (self.read(index), Vec::new());
            for peer in (0..size).filter(|peer| *peer != index) {
                let [out, back] =
                    [(); 2].map(|()| Duration::from_millis(self.random.random_range(0..500)));
                let vote = (self.read(peer)).vote(peer as u64, own.cluster + back, out + back);
                peers.extend((!self.random.random_bool(loss)).then_some(vote));
            }
            let own = own.vote(index as u64, own.cluster, Duration::ZERO);
            let server = &mut self.servers[index];
            let uptime = self.time - server.booted;
            agree(&mut server.timeline, own, &peers, size, uptime);
        }
    }

    /// Sets one server's clock, sometimes during a reboot.
    fn disturb(&mut self, index: usize) {
        self.time += Duration::from_secs(self.random.random_range(10..600));
        let last = self.read(index).cluster;
        let server = &mut self.servers[index];
        server.skew = SignedDuration::from_secs(SKEWS[self.random.random_range(0..SKEWS.len())]);
        if self.random.random_bool(0.7) {
            return self.synchronize(0.3);
        }
        self.time += Duration::from_secs(1000);
        server.booted = self.time;
        let wall = START + self.time + server.skew;
        server.timeline.reboot(last, wall, Duration::ZERO);
        self.synchronize(1.0);
        self.synchronize(0.0);
    }

    /// Sets the only server's clock, and lets time pass.
    fn run_with(&mut self, skew: i64, seconds: u64) {
        self.servers[0].skew = SignedDuration::from_secs(skew);
        self.synchronize(0.0);
        self.time += Duration::from_secs(seconds);
    }
}

#[test]
fn one_wrong_clock_ages_nothing_and_moves_no_cluster_of_several_servers() {
    let tolerance = TOLERANCE.unsigned_abs();
    for seed in 0..200 {
        let size = seed % 5 + 1;
        let (mut cluster, mut stamps) = (Cluster::new(size, seed as u64), Vec::new());
        for round in 0..20 {
            stamps.push((cluster.read(round % size).cluster, cluster.time));
            cluster.disturb(seed / 5 % size);
            for index in 0..size {
                let error = (cluster.read(index).cluster).duration_since(START + cluster.time);
                assert!(size == 1 || error.abs() < TOLERANCE, "seed {seed}");
                for (stamp, written) in &stamps {
                    let (age, truth) = (cluster.age(index, *stamp), cluster.time - *written);
                    assert!(age.unwrap() < truth + tolerance, "seed {seed}");
                    assert!(size == 1 || age.unwrap() + tolerance > truth, "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn a_single_server_follows_its_clock_and_keeps_exact_ages() {
    for skew in [720 * HOUR, -720 * HOUR] {
        let mut cluster = Cluster::new(1, 0);
        let jump = |cluster: &Cluster| {
            let jump = (cluster.servers[0].timeline).recent_jump(cluster.read(0).cluster);
            jump.map(|jump| jump.as_secs())
        };
        cluster.run_with(0, 100);
        cluster.run_with(skew, 20);
        let wrong = cluster.read(0);
        assert_eq!((wrong.cluster, jump(&cluster)), (wrong.wall, Some(skew)));
        assert_eq!(cluster.age(0, START), Some(Duration::from_secs(120)));
        cluster.run_with(0, 30);
        assert_eq!(cluster.read(0).cluster, START + cluster.time);
        assert_eq!(jump(&cluster), None);
        let hour = SignedDuration::from_hours(1);
        let ages = [START - hour, START, wrong.cluster, START + hour]
            .map(|stamp| cluster.age(0, stamp).map(|age| age.as_secs()));
        assert_eq!(ages, [Some(3750), Some(150), Some(30), None]);
    }
}

#[test]
fn forgotten_steps_age_nothing() {
    let mut cluster = Cluster::new(1, 0);
    for round in 0..600 {
        cluster.run_with(round % 2 * 720 * HOUR, 10);
        assert!(cluster.age(0, START).unwrap() <= cluster.time, "{round}");
    }
}
