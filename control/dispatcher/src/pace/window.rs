//! How many deliveries a subscription may have in flight.
//!
//! A pod without a free slot sheds a delivery, which reveals its capacity. Other subscribers queue, which shows only as
//! latency. Longer jobs look the same, so the window is halved on trial, and restored unless the latency falls.

use super::Start;

const INITIAL: usize = 16;
const MAX: usize = 1000;
/// Errors do not shrink it below this size, because they may concern single events.
const SMALL: usize = 8;
/// A delivery that takes this much longer than twice the base latency has waited in a queue.
const QUEUEING: u64 = 1000;
/// The fewest deliveries whose mean latency is compared.
const SAMPLES_MIN: usize = 16;
/// The pause after a delivery was shed. From then on, the excess over the measured capacity doubles every two of them.
const PROBE_PAUSE: u64 = 1000;

pub(crate) struct Window {
    size: usize,
    /// When a delivery was last shed, and how many the subscriber takes.
    shed: Option<(u64, usize)>,
    /// The latency without queueing.
    base: Option<u64>,
    round: Round,
    trial: Option<Trial>,
    /// The latest start of a delivery that has succeeded.
    succeeded_until: u64,
}

/// The latencies of the deliveries that began since a change.
#[derive(Default)]
struct Round {
    since: u64,
    count: usize,
    total: u64,
    /// The sum of [`Start::in_flight`].
    in_flight: usize,
    /// A delivery was fast although most of the window was ahead of it, so there is no standing queue.
    has_fast: bool,
}

/// The round before the window was halved.
struct Trial {
    size: usize,
    /// The mean of the deliveries in flight, and of their latency.
    load: usize,
    mean: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: INITIAL,
            shed: None,
            base: None,
            round: Round::default(),
            trial: None,
            succeeded_until: 0,
        }
    }
}

impl Window {
    pub(super) fn next_start(&self, in_flight: usize) -> Option<u64> {
        let probe = self.shed.and_then(|(at, capacity)| {
            let excess = in_flight.checked_sub(capacity)? + 1;
            Some(at + PROBE_PAUSE * u64::from(1 + 2 * excess.ilog2()))
        });
        (in_flight < self.size).then_some(probe.unwrap_or(0))
    }

    /// The subscriber had no room for a delivery beside `in_flight` others.
    pub(crate) fn on_shed(&mut self, now: u64, in_flight: usize) {
        self.shed = Some((now, in_flight));
        // Latency decides only for a subscriber that does not shed.
        self.round = Round {
            since: now,
            ..Round::default()
        };
        self.size = self.trial.take().map_or(self.size, |before| before.size);
    }

    pub(crate) fn on_success(&mut self, start: Start, now: u64, in_flight: usize, timeout: u64) {
        let took = now - start.at;
        self.succeeded_until = self.succeeded_until.max(start.at);
        if let Some((_, capacity)) = self.shed.as_mut().filter(|(at, _)| *at < start.at) {
            *capacity += 1;
        }
        let base = self.base.unwrap_or(took);
        let limit = (2 * base).min(base.midpoint(timeout)) + QUEUEING.min(timeout / 4);
        if took <= limit && self.trial.is_none() && 2 * in_flight >= self.size {
            self.size = (self.size + 1).min(MAX);
        }
        // A single fast response, as for a duplicate, must not become the base.
        if self.base.is_none() && self.round.count > 0 {
            self.base = Some(took.max(self.round.total));
        }
        if start.at >= self.round.since {
            self.round.count += 1;
            self.round.total += took;
            self.round.has_fast |= 2 * took <= limit && 2 * start.in_flight > self.size;
            self.round.in_flight += start.in_flight;
            if self.round.count >= self.size.max(SAMPLES_MIN) {
                self.end_round(now, (base, limit), timeout);
            }
        }
    }

    fn end_round(&mut self, now: u64, (base, limit): (u64, u64), timeout: u64) {
        let Round {
            since,
            count,
            total,
            in_flight,
            has_fast,
        } = std::mem::take(&mut self.round);
        let (mean, load) = (total / count as u64, in_flight.div_ceil(count));
        self.round.since = since;
        match self.trial.take() {
            Some(before) if 3 * load <= 2 * before.load && 4 * mean > 3 * before.mean => {
                (self.size, self.base) = (before.size, Some(mean));
            }
            _ if mean <= limit => self.base = Some(base.min(base.midpoint(mean))),
            // A short or passing queue that is far from the timeout is not worth a trial.
            _ if load == 1 || ((load <= SMALL || has_fast) && mean <= timeout / 8) => {
                self.base = Some(mean)
            }
            _ => {
                self.trial = Some(Trial {
                    size: self.size,
                    load,
                    mean,
                });
                (self.size, self.round.since) = (self.size.div_ceil(2).min(load), now);
            }
        }
    }

    pub(crate) fn on_failure(&mut self, start: Start, now: u64, timeout: u64) {
        // A delivery that later ones have overtaken was not in a queue.
        let was_queued = now - start.at >= timeout
            && self.succeeded_until <= start.at
            && 2 * start.in_flight > self.size;
        if was_queued {
            (self.size, self.trial) = (self.size.div_ceil(2), None);
        } else if self.size > SMALL {
            self.size -= 1;
        }
    }

    /// How much of the backlog to keep in memory.
    pub(crate) fn buffer_bytes(&self) -> u64 {
        (self.size as u64 * 4096).clamp(32 << 10, 1 << 20)
    }
}
