//! The rate of a subscription whose subscriber refuses deliveries, with 429 or `Retry-After`.
//!
//! A refusal lowers the rate towards the measured one, and successes raise it, faster the longer they continue. The subscriber
//! may limit its concurrency instead, so a completed delivery is replaced at once unless such *refills* are refused.

use super::Start;

/// Per second. A slower subscriber causes pauses, and at the upper bound the throttle ends.
const RATES: (f64, f64) = (0.1, 100_000.0);
/// Each success raises the rate by this fraction times the number of successes in a row.
const GROWTH: f64 = 0.0001;
/// The step below one per second, where successes are rare.
const SLOW_GROWTH: f64 = 0.002;
/// After only refusals for this time, `Retry-After` applies to the whole subscription and not just to their events.
const OUTAGE: u64 = 2000;
/// The refusals of fewer different events do not pause the subscription.
const OUTAGE_EVENTS: usize = 3;
/// The longest pause, after which another event is tried.
const PAUSE_MAX: u64 = 30_000;
/// A refill that succeeds earns one credit, up to the first value, and a refused one costs the second.
const REFILL_CREDITS: (u32, u32) = (12, 4);
/// How long a refused refill without credit prevents others.
const REFILL_PAUSE: u64 = 20_000;
/// A start that a timer delays by up to this time does not delay the following ones.
const TIMER_SLACK: f64 = 20.0;

/// Keeps starts an interval apart.
#[derive(Default)]
pub(super) struct Spacing {
    last: f64,
}

impl Spacing {
    pub(super) fn after(start: u64) -> Self {
        Self { last: start as f64 }
    }

    pub(super) fn next(&self, interval: f64) -> u64 {
        (self.last + interval).ceil() as u64
    }

    /// Takes back a start, unless another has followed it.
    pub(super) fn cancel(&mut self, at: u64) {
        if self.last <= at as f64 {
            self.last = f64::MIN;
        }
    }

    pub(super) fn start(&mut self, now: u64, interval: f64) {
        let (now, due) = (now as f64, self.last + interval);
        self.last = if now - due > TIMER_SLACK { now } else { due };
    }
}

#[derive(Default)]
pub(crate) struct Throttle {
    /// Per second; `None` without a limit.
    rate: Option<f64>,
    spacing: Spacing,
    /// When the current second of counting began, its starts, and those of the one before.
    starts: (u64, u32, u32),
    lowered_at: u64,
    /// Since `lowered_at`.
    successes: u64,
    streak: u32,
    /// The first refusal since the last success.
    refused_since: Option<u64>,
    /// Up to [`OUTAGE_EVENTS`] events that were refused since then.
    refused: Vec<u64>,
    paused_until: u64,
    may_refill: bool,
    refills_from: u64,
    credits: u32,
}

impl Throttle {
    pub(super) fn next_start(&self) -> u64 {
        let rate = self.rate.filter(|_| !self.may_refill);
        rate.map_or(0, |rate| {
            self.spacing.next(1000.0 / rate).max(self.paused_until)
        })
    }

    /// Returns whether it is a refill.
    pub(super) fn start(&mut self, now: u64) -> bool {
        let (since, count, before) = self.starts;
        self.starts = match now < since + 1000 {
            true => (since, count + 1, before),
            false => (now, 1, count),
        };
        let is_refill = std::mem::take(&mut self.may_refill);
        if !is_refill {
            self.spacing
                .start(now, self.rate.map_or(0.0, |rate| 1000.0 / rate));
        }
        is_refill
    }

    pub(crate) fn on_success(&mut self, start: Start, now: u64) {
        let Some(rate) = self.rate else { return };
        (self.refused_since, self.paused_until) = (None, 0);
        self.refused.clear();
        self.may_refill = now >= self.refills_from;
        self.successes += 1;
        if start.is_refill {
            self.credits = (self.credits + 1).min(REFILL_CREDITS.0);
        } else if start.at > self.lowered_at {
            let step = if rate < 1.0 {
                SLOW_GROWTH
            } else {
                rate * GROWTH
            };
            self.streak += 1;
            self.rate = Some(rate + step * f64::from(self.streak)).filter(|rate| *rate < RATES.1);
        }
    }

    /// `event` is the same for all attempts of one event.
    pub(crate) fn on_refusal(
        &mut self,
        (event, start): (u64, Start),
        now: u64,
        retry_after: Option<u64>,
    ) {
        if self.refused.len() < OUTAGE_EVENTS && !self.refused.contains(&event) {
            self.refused.push(event);
        }
        self.may_refill = false;
        if start.is_refill {
            match self.credits.checked_sub(REFILL_CREDITS.1) {
                Some(left) => self.credits = left,
                None => (self.credits, self.refills_from) = (0, now + REFILL_PAUSE),
            }
        } else if let Some(since) = self.refused_since {
            let pause = retry_after.filter(|_| now - since >= OUTAGE).unwrap_or(0);
            if self.refused.len() == OUTAGE_EVENTS {
                self.paused_until = now + pause.max((now - since) / 16).min(PAUSE_MAX);
            }
        } else if start.at > self.lowered_at {
            let measured = self.successes as f64 * 1000.0 / (now - self.lowered_at) as f64;
            let rate = match self.rate {
                Some(rate) => (1.1 * measured).clamp(0.5 * rate, 0.95 * rate),
                None => self.starts.1.max(self.starts.2).into(),
            };
            self.rate = Some(rate.max(RATES.0));
            (self.lowered_at, self.refused_since) = (now, Some(now));
            (self.successes, self.streak) = (0, 0);
        }
    }

    /// Whether the subscriber has only refused for some time.
    pub(crate) fn is_blocked(&self, now: u64) -> bool {
        self.refused_since
            .is_some_and(|since| now - since >= OUTAGE)
    }
}
