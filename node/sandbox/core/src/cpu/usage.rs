//! Compares a namespace's recent CPU time with that of the heaviest namespace.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const HALF_LIFE_MILLIS: u128 = 500;
/// The maximum is written only when it grows by this much, because all threads read it.
const STEP_MICROS: u32 = 1000;

/// Microseconds that halve with each period. The upper half has the period of the last write.
#[derive(Debug, Default)]
struct Decaying(AtomicU64);

impl Decaying {
    fn get(&self, period: u32) -> u32 {
        let packed = self.0.load(Relaxed);
        let age = period.saturating_sub((packed >> 32) as u32);
        (packed as u32).checked_shr(age).unwrap_or(0)
    }

    fn set(&self, period: u32, micros: u32) {
        self.0
            .store(u64::from(period) << 32 | u64::from(micros), Relaxed);
    }
}

/// The highest usage among a node's namespaces.
#[derive(Debug)]
pub(super) struct Heaviest {
    origin: Instant,
    micros: Decaying,
}

impl Heaviest {
    pub(super) fn new(origin: Instant) -> Arc<Self> {
        let micros = Decaying::default();
        Arc::new(Self { origin, micros })
    }
}

/// One namespace's usage. It is an estimate: of two simultaneous slices, one may be lost.
#[derive(Debug, Default)]
pub(super) struct Usage(Decaying);

impl Usage {
    /// Adds a slice, and returns whether the namespace is below three quarters of the heaviest.
    pub(super) fn record(&self, heaviest: &Heaviest, now: Instant, used: Duration) -> bool {
        let age = now.saturating_duration_since(heaviest.origin);
        let period = (age.as_millis() / HALF_LIFE_MILLIS) as u32;
        let used = u32::try_from(used.as_micros()).unwrap_or(u32::MAX);
        let own = self.0.get(period).saturating_add(used);
        self.0.set(period, own);
        let most = heaviest.micros.get(period);
        if own.saturating_sub(most) > STEP_MICROS {
            heaviest.micros.set(period, own);
        }
        own < most / 4 * 3
    }
}
