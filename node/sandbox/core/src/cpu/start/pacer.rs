//! Paces the starts of handlers that wait for I/O first and compute afterwards.
//!
//! Their demand for CPU time shows only when it is too late to refuse them. So each start takes a credit. A request that ends returns
//! one, and idle CPU time earns as many as it could have served. Handlers that hardly compute after a wait are not paced.

use std::time::Duration;

/// The seconds of deferred computation per request from which starts are paced.
const COST_MIN: f64 = 0.000_5;
/// The seconds of deferred computation for each CPU that may start at once.
const BURST: f64 = 0.15;
const CREDITS_MIN: f64 = 2.0;
/// The estimate covers about this many requests.
const SAMPLES: f64 = 32.0;

#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// Seconds of deferred computation, and the requests that ended meanwhile.
    computed: f64,
    ended: f64,
    /// The credits that are taken.
    debt: f64,
}

impl Pacer {
    fn cost(&self) -> f64 {
        self.computed / self.ended.max(1.0)
    }

    pub(super) fn is_costly(&self) -> bool {
        self.computed >= 4.0 * COST_MIN * self.ended.max(1.0)
    }

    pub(super) fn is_active(&self) -> bool {
        self.ended > 0.0 && self.computed >= COST_MIN * self.ended
    }

    pub(super) fn allows(&self, cpus: f64) -> bool {
        !self.is_active() || self.debt + 1.0 <= self.credits(cpus)
    }

    /// The starts that it allows at once; 0 if it is not active.
    pub(super) fn credits(&self, cpus: f64) -> f64 {
        match self.is_active() {
            true => (BURST / self.cost() * cpus).max(CREDITS_MIN),
            false => 0.0,
        }
    }

    pub(super) fn start(&mut self) {
        self.debt = if self.is_active() {
            self.debt + 1.0
        } else {
            0.0
        };
    }

    pub(super) fn compute(&mut self, used: Duration) {
        self.computed += used.as_secs_f64();
    }

    pub(super) fn end(&mut self) {
        self.debt = (self.debt - 1.0).max(0.0);
        self.ended += 1.0;
        if self.ended >= SAMPLES {
            self.ended /= 2.0;
            self.computed /= 2.0;
        }
    }

    /// Lets time pass in which `runnable` guests wanted one of `cpus`.
    pub(super) fn pass(&mut self, seconds: f64, cpus: f64, runnable: usize, has_waiters: bool) {
        if !self.is_active() {
            return;
        }
        // No estimate delays a start by more than a burst's time.
        let idle = (cpus - runnable as f64).max(0.0);
        self.debt = (self.debt - seconds * idle / self.cost().min(BURST * cpus)).max(0.0);
        // The requests that wait may be cheaper than the earlier ones.
        if runnable == 0 && has_waiters {
            self.computed *= 0.5_f64.powf(seconds);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    #[test]
    fn handlers_that_wait_and_then_compute_keep_one_cpu_busy_without_a_backlog() {
        const COST_MS: u64 = 20;
        for wait_ms in [10, 100, 500] {
            let mut pacer = Pacer::default();
            pacer.compute(Duration::from_millis(COST_MS));
            pacer.end();
            let (mut resumes, mut used_ms, mut most) = (VecDeque::new(), 0, 0);
            for ms in 0..20_000 {
                if pacer.allows(1.0) {
                    pacer.start();
                    resumes.push_back(ms + wait_ms);
                }
                let runnable = resumes.partition_point(|at| *at <= ms);
                most = most.max(runnable);
                pacer.pass(0.001, 1.0, runnable, true);
                used_ms += u64::from(runnable > 0);
                if runnable > 0 && used_ms % COST_MS == 0 {
                    resumes.pop_front();
                    pacer.compute(Duration::from_millis(COST_MS));
                    pacer.end();
                }
            }
            assert!(used_ms > 19_000 && most < 20, "{wait_ms}: {used_ms} {most}");
        }
    }
}
