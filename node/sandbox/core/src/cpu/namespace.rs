//! Keeps a namespace from gaining CPU time by dividing its work among many containers.

use super::class::{Class, Classifier, Contention, Sample, set};
use super::usage::{Heaviest, Usage};
use euston_shares::Tenant;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Instant;

/// A namespace's light containers stay light until together they use this many times what one of them may.
const LIGHT_FACTOR: u32 = 4;

/// The namespaces that have containers on this node.
#[derive(Debug)]
pub(crate) struct Namespaces {
    all: Mutex<HashMap<Tenant, Weak<Namespace>>>,
    pub(super) contention: Arc<Contention>,
    heaviest: Arc<Heaviest>,
}

impl Namespaces {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            all: Mutex::default(),
            contention: Arc::new(Contention::new(now)),
            heaviest: Heaviest::new(now),
        }
    }

    pub(super) fn of(&self, member: &Tenant, now: Instant) -> Arc<Namespace> {
        let tenant = Tenant::namespace(member.namespace_name().unwrap_or_default());
        let mut all = self.all.lock();
        if let Some(known) = all.get(&tenant).and_then(Weak::upgrade) {
            return known;
        }
        if all.len() == all.capacity() {
            all.retain(|_, one| one.strong_count() > 0);
        }
        let new = Arc::new(Namespace {
            tenant: tenant.clone(),
            contention: Arc::clone(&self.contention),
            has_neighbours: AtomicBool::new(false),
            light: Classifier::new(now),
            short: Classifier::new(now),
            origin: now,
            active: Mutex::default(),
            divisor: AtomicU64::new(1),
            usage: Usage::default(),
            heaviest: Arc::clone(&self.heaviest),
            is_minor: AtomicBool::new(false),
        });
        all.insert(tenant, Arc::downgrade(&new));
        new
    }
}

#[derive(Debug)]
pub(crate) struct Namespace {
    pub(crate) tenant: Tenant,
    contention: Arc<Contention>,
    has_neighbours: AtomicBool,
    /// Classifies the sum of the containers that are light by themselves.
    pub(super) light: Classifier,
    /// The same for those of them that serve short requests, while that sum is not light.
    short: Classifier,
    origin: Instant,
    active: Mutex<Active>,
    divisor: AtomicU64,
    usage: Usage,
    heaviest: Arc<Heaviest>,
    /// Another namespace uses clearly more CPU time.
    is_minor: AtomicBool,
}

/// The containers without a CPU request that competed for CPU time in one second, and in the second before.
#[derive(Debug, Default)]
struct Active {
    second: u64,
    count: u64,
    before: u64,
}

impl Namespace {
    /// Whether another namespace had run recently at the end of its last slice.
    pub(super) fn has_neighbours(&self) -> bool {
        self.has_neighbours.load(Relaxed)
    }

    /// Whether another namespace has containers. Each has one reference, and so has [`Namespaces`].
    fn shares_node(&self) -> bool {
        Arc::strong_count(&self.contention) > 2
    }

    /// The classifier that chooses a container's threads. A namespace's computations do not lower the priority of its light servers.
    pub(super) fn priority_classifier<'a>(&'a self, own: &'a Classifier) -> &'a Classifier {
        match own.class() {
            Class::Light if own.mostly_computes() => &self.light,
            Class::Light => &self.short,
            _ => own,
        }
    }

    /// Whether a container runs immediately on the request threads. Stalls and a flood's overhead can make a quiet namespace busy, and
    /// its share of the flood's slow rounds would then be less than it needs.
    pub(super) fn skips_rounds(&self, own: &Classifier) -> bool {
        let is_minor = self.is_minor.load(Relaxed);
        [own, &self.light].iter().all(|one| match one.class() {
            Class::Light => true,
            Class::Busy => is_minor && !one.is_sustained(),
            Class::Computing => false,
        })
    }

    /// Records a slice that a container's classifier has recorded, and returns the class that applies to the container.
    pub(super) fn charge(&self, now: Instant, own: &Classifier, sample: Sample) -> Class {
        let class = self.record(now, own.class(), sample);
        // A flood's usage must be known before an idle neighbour's first request.
        let is_minor = self.shares_node() && self.usage.record(&self.heaviest, now, sample.used);
        set(&self.is_minor, is_minor);
        if class == Class::Light || self.skips_rounds(own) {
            return Class::Light;
        }
        if own.class() != Class::Light || own.mostly_computes() {
            return class;
        }
        let sample = Sample {
            used: match self.short.is_sustained() {
                true => sample.used,
                false => sample.used / LIGHT_FACTOR,
            },
            is_contended: true,
            ..Sample::default()
        };
        self.short.record(now, sample);
        Class::Busy
    }

    /// Returns `own`, or for a light container the class of their sum.
    fn record(&self, now: Instant, own: Class, mut sample: Sample) -> Class {
        let id = std::ptr::from_ref(self).addr() as u64;
        sample.is_contended = self.contention.record(id, now);
        set(&self.has_neighbours, sample.is_contended);
        // A namespace with rare requests must find a flood in rounds already. That costs little, unlike a move to other threads.
        if !sample.is_contended && self.shares_node() {
            (sample.is_contended, sample.is_computation) = (true, false);
        }
        let class = self.light.class();
        let is_light = class == Class::Light;
        // Overhead may come from another namespace's connections, so it must not lead to a lower priority.
        if is_light || class == Class::Busy && !self.light.is_sustained() {
            sample.used /= LIGHT_FACTOR;
        }
        if is_light {
            sample.overhead /= LIGHT_FACTOR;
        }
        match own == Class::Light && (sample.is_contended || !is_light) {
            true => self.light.record(now, sample),
            false => own,
        }
    }

    /// Counts a container without a CPU request as active, and returns the number of those. `seen` is its own mark.
    pub(super) fn count_active(&self, now: Instant, seen: &AtomicU64) -> u64 {
        let second = now.saturating_duration_since(self.origin).as_secs() + 1;
        if seen.load(Relaxed) < second && seen.fetch_max(second, Relaxed) < second {
            let active = &mut *self.active.lock();
            if active.second < second {
                active.before = active.count * u64::from(active.second + 1 == second);
                (active.second, active.count) = (second, 0);
            }
            active.count += 1;
            self.divisor.store(active.count.max(active.before), Relaxed);
        }
        self.divisor.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn many_light_containers_of_a_namespace_count_as_one_that_computes() {
        let mut now = Instant::now();
        let all = Namespaces::new(now);
        let member = |n: u32| all.of(&Tenant::application("greedy", n.to_string()), now);
        let greedy: Vec<_> = (0..100).map(|n| (member(n), AtomicU64::new(0))).collect();
        let quiet = all.of(&Tenant::application("quiet", "web"), now);
        let sample = Sample {
            used: Duration::from_millis(1),
            is_computation: true,
            is_contended: true,
            ..Sample::default()
        };
        let mut last = None;
        for _ in 0..30 {
            assert_eq!(quiet.record(now, Class::Light, sample), Class::Light);
            for (one, seen) in &greedy {
                now += sample.used;
                last = Some((
                    one.record(now, Class::Light, sample),
                    one.count_active(now, seen),
                ));
            }
        }
        assert_eq!(last, Some((Class::Computing, 100)));
        let (one, seen) = &greedy[0];
        assert_eq!(one.count_active(now + Duration::from_secs(2), seen), 1);
    }

    #[test]
    fn a_namespace_that_fills_a_starved_thread_is_busy_while_another_exists() {
        let mut now = Instant::now();
        let all = Namespaces::new(now);
        let [greedy, idle] = ["greedy", "idle"].map(|name| all.of(&Tenant::namespace(name), now));
        let mut flood = |overhead| {
            let sample = Sample {
                used: Duration::from_micros(50),
                overhead: Duration::from_micros(overhead),
                ..Sample::default()
            };
            for _ in 0..5000 {
                now += Duration::from_millis(1);
                greedy.record(now, Class::Light, sample);
            }
            greedy.light.class()
        };
        assert_eq!([flood(0), flood(950)], [Class::Light, Class::Busy]);
        drop(idle);
        assert_eq!(flood(950), Class::Light);
    }

    #[test]
    fn overhead_does_not_lower_the_priority_of_a_light_namespace() {
        let mut now = Instant::now();
        let all = Namespaces::new(now);
        let [quiet, other] = ["quiet", "other"].map(|name| all.of(&Tenant::namespace(name), now));
        let sample = Sample {
            used: Duration::from_millis(1),
            overhead: Duration::from_millis(4),
            is_computation: true,
            ..Sample::default()
        };
        for _ in 0..1000 {
            now += sample.used + sample.overhead;
            other.record(now, Class::Computing, Sample::default());
            quiet.record(now, Class::Light, sample);
        }
        assert_eq!(
            (quiet.light.class(), quiet.light.is_sustained()),
            (Class::Busy, false)
        );
    }

    #[test]
    fn on_starved_threads_only_a_lighter_namespace_skips_the_rounds() {
        let mut now = Instant::now();
        let all = Namespaces::new(now);
        let both = ["one", "other"].map(|name| all.of(&Tenant::namespace(name), now));
        let pod = Classifier::new(now);
        both[1].charge(now, &pod, Sample::default());
        now += Duration::from_secs(60);
        let first = [(1, 50), (0, 10)].map(|(index, millis)| {
            let sample = Sample {
                used: Duration::from_millis(millis),
                overhead: Duration::from_millis(50),
                ..Sample::default()
            };
            both[index].charge(now, &pod, sample)
        });
        assert_eq!(first, [Class::Busy, Class::Light]);
        for (micros, expected) in [
            ([100, 500], [Class::Light, Class::Busy]),
            ([450, 500], [Class::Busy; 2]),
            ([100, 20], [Class::Busy, Class::Light]),
            // Both are busy without the overhead.
            ([1000, 3000], [Class::Busy; 2]),
        ] {
            let mut classes = [Class::Light; 2];
            for _ in 0..5000 {
                now += Duration::from_millis(2);
                classes = [0, 1].map(|index| {
                    let sample = Sample {
                        used: Duration::from_micros(micros[index]),
                        overhead: Duration::from_millis(1),
                        ..Sample::default()
                    };
                    both[index].charge(now, &pod, sample)
                });
            }
            assert_eq!(classes, expected, "{micros:?}");
            let skips = both.each_ref().map(|one| one.skips_rounds(&pod));
            assert_eq!(skips, expected.map(|class| class == Class::Light));
        }
    }

    #[test]
    fn light_servers_lose_their_priority_only_by_their_own_sum() {
        let mut now = Instant::now();
        let all = Namespaces::new(now);
        let [mixed, other] = ["mixed", "other"].map(|name| all.of(&Tenant::namespace(name), now));
        let pods = Vec::from_iter((0..20).map(|_| [Classifier::new(now), Classifier::new(now)]));
        for (request_micros, is_sustained) in [(200, false), (800, true)] {
            let mut classes = [Class::Light; 2];
            for [job, server] in pods.iter().cycle().take(3000) {
                now += Duration::from_millis(1);
                other.record(now, Class::Computing, Sample::default());
                classes = [(job, 1000, true), (server, request_micros, false)].map(
                    |(own, micros, is_computation)| {
                        let sample = Sample {
                            used: Duration::from_micros(micros),
                            is_computation,
                            is_contended: true,
                            ..Sample::default()
                        };
                        assert_eq!(own.record(now, sample), Class::Light);
                        mixed.charge(now, own, sample)
                    },
                );
            }
            assert_eq!(classes, [Class::Computing, Class::Busy]);
            let [job, server] = pods[0].each_ref().map(|own| mixed.priority_classifier(own));
            assert_eq!(job.class(), Class::Computing);
            assert_ne!(server.class(), Class::Computing);
            assert_eq!(server.is_sustained(), is_sustained);
        }
    }
}
