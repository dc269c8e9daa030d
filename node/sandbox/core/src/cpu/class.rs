//! Classifies containers by their recent use of CPU time.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Credit accrues at one CPU second per this many seconds.
const RATE: u32 = 10;
/// The maximum credit and the maximum debt. A request may use this much CPU time before it has to
/// share. A container is light again after idling for `2 * BURST * RATE`.
const BURST: Duration = Duration::from_millis(10);
/// The same for [`Classifier::is_sustained`]. The requests that accumulate during a stall must not exceed it.
const SUSTAINED_BURST: Duration = Duration::from_millis(100);
/// The CPU time after which [`Classifier::mostly_computes`] follows a change in the kind of work.
const KIND_MEMORY: Duration = Duration::from_millis(4);
/// The credit for computations also accrues at one CPU second per this many seconds of short requests. An interpreter's occasional
/// start or garbage collection then does not move its whole server to other threads.
const SHORT_RATE: u32 = 4;
/// How long contention is remembered.
const CONTENTION_MEMORY: Duration = Duration::from_secs(1);
/// How long starvation is remembered.
const STARVATION_MEMORY: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// It uses at most a tenth of a CPU beyond a short burst, or delays no other container.
    Light,
    /// It uses more, for many short requests.
    Busy,
    /// Its long computations or commands use more than a tenth of a CPU, plus a quarter of the time of its short requests.
    Computing,
}

/// What a container's guest did in one slice.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    pub(super) used: Duration,
    /// Further time for which it kept a request thread from other work. It counts only for its namespace.
    pub(super) overhead: Duration,
    /// The slice belongs to a long computation, or to a command that is not a server.
    pub(super) is_computation: bool,
    /// It could have delayed another container or the node.
    pub(super) is_contended: bool,
}

/// The class of one container.
#[derive(Debug)]
pub(super) struct Classifier {
    class: AtomicU8,
    is_sustained: AtomicBool,
    mostly_computes: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    all: Credit,
    sustained: Credit,
    computations: Credit,
    /// The recent CPU time of computations, less that of short requests.
    computed: Duration,
    /// When the credits were last updated.
    at: Instant,
    contended_at: Option<Instant>,
}

/// Accrues with time and is spent as CPU time.
#[derive(Debug, Clone, Copy)]
struct Credit {
    /// The balance above the maximum debt.
    balance: Duration,
    burst: Duration,
    is_exceeded: bool,
}

impl Credit {
    fn full(burst: Duration) -> Self {
        Self {
            balance: burst + burst,
            burst,
            is_exceeded: false,
        }
    }

    fn update(&mut self, earned: Duration, used: Duration, is_contended: bool) {
        let full = self.burst + self.burst;
        // Earning comes first, so that a pause clears the debt even if this slice spends again.
        self.balance = (self.balance + earned).min(full);
        self.is_exceeded &= self.balance < full;
        self.balance = self.balance.saturating_sub(used);
        self.is_exceeded = is_contended && (self.is_exceeded || self.balance < self.burst);
    }
}

/// Writes a flag only if it changes, because other threads read its cache line.
pub(super) fn set(flag: &AtomicBool, value: bool) {
    if flag.load(Ordering::Relaxed) != value {
        flag.store(value, Ordering::Relaxed);
    }
}

impl Classifier {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            class: AtomicU8::new(Class::Light as u8),
            is_sustained: AtomicBool::new(false),
            mostly_computes: AtomicBool::new(false),
            state: Mutex::new(State {
                all: Credit::full(BURST),
                sustained: Credit::full(SUSTAINED_BURST),
                computations: Credit::full(BURST),
                computed: Duration::ZERO,
                at: now,
                contended_at: None,
            }),
        }
    }

    /// The class as of the last sample.
    pub(super) fn class(&self) -> Class {
        [Class::Light, Class::Busy, Class::Computing]
            [usize::from(self.class.load(Ordering::Relaxed))]
    }

    /// Whether its guests' own CPU time has exceeded a tenth of a CPU for long. Only then can it be starving other containers.
    pub(super) fn is_sustained(&self) -> bool {
        self.is_sustained.load(Ordering::Relaxed)
    }

    /// Whether computations took most of its recent CPU time, however little that was.
    pub(super) fn mostly_computes(&self) -> bool {
        self.mostly_computes.load(Ordering::Relaxed)
    }

    /// Records a slice that ended at `now`, and returns the new class. The default sample only lets time pass.
    pub(super) fn record(&self, now: Instant, sample: Sample) -> Class {
        let state = &mut *self.state.lock();
        let earned = now.saturating_duration_since(state.at) / RATE;
        state.at = now.max(state.at);
        if sample.is_contended {
            state.contended_at = Some(now);
        }
        let is_recent = |at: Instant| now.saturating_duration_since(at) < CONTENTION_MEMORY;
        let is_contended = state.contended_at.is_some_and(is_recent);
        let computed = sample.used * u32::from(sample.is_computation);
        state
            .all
            .update(earned, sample.used + sample.overhead, is_contended);
        state.sustained.update(earned, sample.used, is_contended);
        set(&self.is_sustained, state.sustained.is_exceeded);
        let short = sample.used - computed;
        state.computed = (state.computed + computed)
            .saturating_sub(short)
            .min(KIND_MEMORY * 2);
        set(&self.mostly_computes, state.computed > KIND_MEMORY);
        let earned = earned + short / SHORT_RATE;
        state.computations.update(earned, computed, is_contended);
        let class = match (state.computations.is_exceeded, state.all.is_exceeded) {
            (true, _) => Class::Computing,
            (false, true) => Class::Busy,
            (false, false) => Class::Light,
        };
        if self.class() != class {
            self.class.store(class as u8, Ordering::Relaxed);
        }
        class
    }
}

/// Detects competition for the node's CPUs.
#[derive(Debug)]
pub(super) struct Contention {
    origin: Instant,
    /// The container that ran last.
    last: AtomicU64,
    /// When `last` last changed, in milliseconds after `origin`.
    changed: AtomicU64,
    /// Until when computing containers count as starved, in milliseconds after `origin`; 0 if they do not.
    starved_until: AtomicU64,
}

impl Contention {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            origin: now,
            last: AtomicU64::new(u64::MAX),
            changed: AtomicU64::new(0),
            starved_until: AtomicU64::new(0),
        }
    }

    fn millis(&self, at: Instant) -> u64 {
        let passed = at.saturating_duration_since(self.origin);
        u64::try_from(passed.as_millis()).unwrap_or(u64::MAX)
    }

    /// Records that a container runs. Returns whether another one ran recently.
    pub(super) fn record(&self, container: u64, now: Instant) -> bool {
        let now = self.millis(now);
        if self.last.load(Ordering::Relaxed) != container {
            self.last.store(container, Ordering::Relaxed);
            self.changed.store(now, Ordering::Relaxed);
        }
        let age = now.saturating_sub(self.changed.load(Ordering::Relaxed));
        Duration::from_millis(age) < CONTENTION_MEMORY
    }

    /// Whether one has recently run after another.
    pub(super) fn has_changed(&self, now: Instant) -> bool {
        let changed = self.changed.load(Ordering::Relaxed);
        changed > 0
            && Duration::from_millis(self.millis(now).saturating_sub(changed)) < CONTENTION_MEMORY
    }

    /// Records that the kernel kept a computing container from running.
    pub(super) fn record_starvation(&self, now: Instant) {
        let until = self.millis(now + STARVATION_MEMORY);
        self.starved_until.store(until, Ordering::Relaxed);
    }

    /// Whether that happened recently. `now` is called only if it may have.
    pub(super) fn has_starvation(&self, now: impl FnOnce() -> Instant) -> bool {
        let until = self.starved_until.load(Ordering::Relaxed);
        let is_recent = until > 0 && self.millis(now()) < until;
        if until > 0 && !is_recent {
            // A concurrent record is repeated after the next slice.
            self.starved_until.store(0, Ordering::Relaxed);
        }
        is_recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn contended(used: Duration, is_computation: bool) -> Sample {
        Sample {
            used,
            is_computation,
            is_contended: true,
            ..Sample::default()
        }
    }

    #[test]
    fn the_class_follows_the_amount_and_the_kind_of_work() {
        let us = Duration::from_micros;
        for (name, every, used, is_computation, expect) in [
            ("few requests", ms(1), us(50), false, Class::Light),
            ("a flood of requests", us(20), us(20), false, Class::Busy),
            ("a tenth", ms(100), ms(9), true, Class::Light),
            ("a fifth", ms(10), ms(2), true, Class::Computing),
            ("spinning", ms(1), ms(1), true, Class::Computing),
        ] {
            let mut now = Instant::now();
            let classifier = Classifier::new(now);
            for _ in 0..1000 {
                now += every;
                classifier.record(now, contended(used, is_computation));
            }
            assert_eq!(classifier.class(), expect, "{name}");
            let after_pause = classifier.record(now + ms(201), Sample::default());
            assert_eq!(after_pause, Class::Light, "{name}");
        }
    }

    #[test]
    fn a_rare_long_request_leaves_a_server_busy() {
        let mut now = Instant::now();
        let classifier = Classifier::new(now);
        for slice in 1..=1000 {
            now += ms(1);
            let class = classifier.record(now, contended(ms(1), slice % 100 >= 95));
            assert_ne!(class, Class::Computing, "{slice}");
        }
        assert_eq!(classifier.class(), Class::Busy);
    }

    #[test]
    fn a_server_may_compute_in_proportion_to_its_short_requests() {
        for (long_percent, expect) in [(15, Class::Busy), (30, Class::Computing)] {
            let mut now = Instant::now();
            let classifier = Classifier::new(now);
            for slice in 0..10_000 {
                // It keeps four CPUs busy.
                now += ms(1) / 4;
                let is_long = slice * long_percent % 100 < long_percent;
                classifier.record(now, contended(ms(1), is_long));
            }
            assert_eq!(classifier.class(), expect, "{long_percent}");
        }
    }

    #[test]
    fn a_container_without_neighbours_is_light() {
        let mut now = Instant::now();
        let (classifier, contention) = (Classifier::new(now), Contention::new(now));
        let mut run = |slices, neighbour: bool| {
            assert!(!neighbour || contention.record(2, now));
            for _ in 0..slices {
                now += ms(1);
                let sample = Sample {
                    is_contended: contention.record(1, now),
                    ..contended(ms(1), false)
                };
                classifier.record(now, sample);
            }
            classifier.class()
        };
        assert_eq!(run(3000, false), Class::Light);
        assert_eq!(run(10, true), Class::Busy);
        assert_eq!(run(3000, false), Class::Light);
    }

    #[test]
    fn starvation_expires() {
        let now = Instant::now();
        let contention = Contention::new(now);
        assert!(!contention.has_starvation(|| unreachable!()));
        contention.record_starvation(now);
        assert!(contention.has_starvation(|| now + ms(249)));
        assert!(!contention.has_starvation(|| now + ms(250)));
    }

    #[test]
    fn a_burst_is_busy_but_not_sustained() {
        let mut now = Instant::now();
        let classifier = Classifier::new(now);
        for (slices, is_sustained) in [(50, false), (100, true)] {
            for _ in 0..slices {
                now += ms(1);
                classifier.record(now, contended(ms(1), false));
            }
            assert_eq!(
                (classifier.class(), classifier.is_sustained()),
                (Class::Busy, is_sustained)
            );
        }
    }
}
