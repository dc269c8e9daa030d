//! Keeps a namespace from gaining CPU time by dividing its work among many containers.

use super::class::{Class, Classifier, Contention, Sample};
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
}

impl Namespaces {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            all: Mutex::default(),
            contention: Arc::new(Contention::new(now)),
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
            origin: now,
            active: Mutex::default(),
            divisor: AtomicU64::new(1),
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
    origin: Instant,
    active: Mutex<Active>,
    divisor: AtomicU64,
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

    /// Records a slice of a container whose own class is `own`, and returns the class that applies to it.
    pub(super) fn record(&self, now: Instant, own: Class, mut sample: Sample) -> Class {
        let id = std::ptr::from_ref(self).addr() as u64;
        sample.is_contended = self.contention.record(id, now);
        if self.has_neighbours() != sample.is_contended {
            self.has_neighbours.store(sample.is_contended, Relaxed);
        }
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
}
