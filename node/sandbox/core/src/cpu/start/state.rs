//! Decides which of a container's requests start, wait or are refused. `W` stands for a waiting request.

use super::pacer::Pacer;
use euston_shares::{Backlog, Verdict};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Runnable guests for each CPU. The second hides the time between one request's end and the next one's start.
const PER_CPU: usize = 2;
/// Without a limit of its own, a component runs only this many requests while the node is short of memory.
const RUNNING_ASSURED: usize = 256;
/// The bounds of the CPU time after which a guest no longer keeps requests from starting, so that endless loops do not stop a server.
pub(crate) const HOLD_MIN: Duration = Duration::from_millis(100);
pub(crate) const HOLD_MAX: Duration = Duration::from_millis(500);
/// With a limit of its own, a container that ends fewer requests per second sheds none: their clients expect to wait.
const SHEDDING_RATE_MIN: f64 = 2.0;

/// The limits of one component.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) running: usize,
    pub(crate) waiting: usize,
    /// The application chose them. Its requests are shed only for lack of CPU time.
    pub(crate) is_explicit: bool,
}

/// The order in which requests start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// Work that was accepted earlier. It waits only for the concurrency limit.
    Accepted,
    New,
}

/// A waiter's place in its queue.
pub(super) type Key = (Priority, u64);

#[derive(Debug)]
struct Component<W> {
    limits: Limits,
    is_removed: bool,
    running: usize,
    started: u64,
    waiting: BTreeMap<Key, W>,
    backlog: Backlog,
}

/// Sums over the last seconds in which requests ran.
#[derive(Debug, Default)]
struct Saturation {
    seconds: f64,
    /// The seconds in which they mostly computed or waited for a CPU.
    saturated: f64,
    ended: f64,
}

#[derive(Debug)]
pub(super) struct State<W> {
    components: Vec<Component<W>>,
    /// The component that started a waiting request last.
    turn: usize,
    sequence: u64,
    /// Of all components.
    running: usize,
    waiting: usize,
    /// Guests that compute, wait for a CPU or are about to start.
    pub(super) runnable: usize,
    /// Those of them that had blocked.
    pub(super) resumed: usize,
    cpus: f64,
    runnable_max: usize,
    /// The longest of the recent computations.
    longest: Duration,
    pub(super) pacer: Pacer,
    /// Measured only under an explicit limit.
    saturation: Option<Saturation>,
    at: Option<Instant>,
}

impl<W> State<W> {
    pub(super) fn new() -> Self {
        Self {
            components: Vec::new(),
            turn: 0,
            sequence: 0,
            running: 0,
            waiting: 0,
            runnable: 0,
            resumed: 0,
            cpus: 1.0,
            runnable_max: PER_CPU,
            longest: Duration::ZERO,
            pacer: Pacer::default(),
            saturation: None,
            at: None,
        }
    }

    pub(super) fn set_cpus(&mut self, cpus: f64) {
        self.cpus = cpus;
        self.runnable_max = PER_CPU * cpus.ceil() as usize;
    }

    /// Adds a component, and returns its index.
    pub(super) fn add(&mut self, limits: Limits) -> usize {
        if limits.is_explicit {
            self.saturation.get_or_insert_default();
        }
        let new = Component {
            limits,
            is_removed: false,
            running: 0,
            started: 0,
            waiting: BTreeMap::new(),
            backlog: Backlog::default(),
        };
        let all = &mut self.components;
        if let Some(index) = all
            .iter()
            .position(|old| old.is_removed && old.running == 0)
        {
            all[index] = new;
            return index;
        }
        all.reserve_exact(1);
        all.push(new);
        all.len() - 1
    }

    pub(super) fn remove(&mut self, index: usize) {
        self.components[index].is_removed = true;
    }

    /// Accounts for the time since the last change. Most containers need no clock.
    pub(super) fn advance(&mut self, now: impl FnOnce() -> Instant) {
        let now = (self.saturation.is_some() || self.pacer.is_active()).then(now);
        let Some((before, now)) = std::mem::replace(&mut self.at, now).zip(now) else {
            return;
        };
        let seconds = now.saturating_duration_since(before).as_secs_f64();
        self.pacer
            .pass(seconds, self.cpus, self.runnable, self.waiting > 0);
        if let Some(sums) = self.saturation.as_mut().filter(|_| self.running > 0) {
            sums.seconds += seconds;
            if self.runnable * 2 >= self.running.min(self.runnable_max) {
                sums.saturated += seconds;
            }
            if sums.seconds > 2.0 {
                sums.saturated /= sums.seconds;
                sums.ended /= sums.seconds;
                sums.seconds = 1.0;
            }
        }
    }

    /// Whether requests under an explicit limit are short, and mostly need a CPU.
    pub(super) fn is_cpu_bound(&self) -> bool {
        self.saturation.as_ref().is_some_and(|sums| {
            sums.saturated * 2.0 > sums.seconds && sums.ended >= sums.seconds * SHEDDING_RATE_MIN
        })
    }

    /// Whether requests wait that may start as time passes.
    pub(super) fn is_paced(&self) -> bool {
        self.waiting > 0 && self.pacer.is_active()
    }

    pub(super) fn waiting(&self, index: usize) -> usize {
        self.components[index].waiting.len()
    }

    pub(super) fn is_full(&self, index: usize, lacks_memory: impl Fn() -> bool) -> bool {
        let Component {
            limits, running, ..
        } = &self.components[index];
        *running >= limits.running
            || *running >= RUNNING_ASSURED && !limits.is_explicit && lacks_memory()
    }

    /// Starts a request, unless it has to wait.
    pub(super) fn try_start(
        &mut self,
        index: usize,
        priority: Priority,
        lacks_memory: impl Fn() -> bool,
    ) -> bool {
        // A pause in starts leaves the CPU idle one wait later, so a short backlog of paced handlers causes none.
        let tolerated = self.resumed.min(self.pacer.credits(self.cpus) as usize);
        let has_cpu = self.runnable - tolerated < self.runnable_max && self.pacer.allows(self.cpus);
        if priority == Priority::New && !has_cpu || self.is_full(index, lacks_memory) {
            return false;
        }
        self.components[index].running += 1;
        self.components[index].started += 1;
        self.running += 1;
        self.runnable += 1;
        self.pacer.start();
        true
    }

    /// Queues a request, or returns no key to refuse it. Also returns the waiters that are refused.
    pub(super) fn enqueue(
        &mut self,
        index: usize,
        priority: Priority,
        may_shed: bool,
        now: Instant,
        waiter: W,
    ) -> (Option<Key>, BTreeMap<Key, W>) {
        let is_cpu_bound = self.is_cpu_bound();
        let one = &mut self.components[index];
        let mut refused = BTreeMap::new();
        if priority == Priority::New {
            let verdict = one.backlog.arrive(now, one.waiting.len(), one.started);
            match verdict {
                Verdict::Wait => {}
                _ if !may_shed || one.limits.is_explicit && !is_cpu_bound => {
                    one.backlog = Backlog::default()
                }
                Verdict::Refuse => return (None, refused),
                Verdict::Flush => refused = one.waiting.split_off(&(Priority::New, 0)),
            }
        }
        self.waiting -= refused.len();
        let unused = one
            .limits
            .running
            .saturating_sub(one.running)
            .min(RUNNING_ASSURED);
        if one.waiting.len() >= one.limits.waiting.saturating_add(unused) {
            return (None, refused);
        }
        self.sequence += 1;
        self.waiting += 1;
        one.waiting.insert((priority, self.sequence), waiter);
        (Some((priority, self.sequence)), refused)
    }

    pub(super) fn dequeue(&mut self, index: usize, key: Key) -> Option<W> {
        let waiter = self.components[index].waiting.remove(&key)?;
        self.waiting -= 1;
        Some(waiter)
    }

    /// Starts a waiting request if one may. Components take turns.
    pub(super) fn start_next(&mut self, lacks_memory: impl Fn() -> bool) -> Option<(usize, W)> {
        let count = self.components.len() * usize::from(self.waiting > 0);
        for step in 1..=count {
            let index = (self.turn + step) % count;
            if let Some((&key, _)) = self.components[index].waiting.first_key_value()
                && self.try_start(index, key.0, &lacks_memory)
            {
                self.turn = index;
                return Some((index, self.dequeue(index, key)?));
            }
        }
        None
    }

    pub(super) fn end(&mut self, index: usize) {
        self.components[index].running -= 1;
        self.running -= 1;
        self.pacer.end();
        if let Some(sums) = &mut self.saturation {
            sums.ended += 1.0;
        }
    }

    /// Records CPU time that a guest used without blocking.
    pub(super) fn computed(&mut self, used: Duration) {
        self.longest = used.min(HOLD_MAX).max(self.longest * 15 / 16);
    }

    pub(super) fn hold(&self) -> Duration {
        (self.longest * 2).clamp(HOLD_MIN, HOLD_MAX)
    }
}
