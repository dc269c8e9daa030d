//! Decides whether a canary fails more often than the old pods. No I/O.

use std::time::Duration;

use euston_api::canary::{CheckReport, Counts};

/// Thresholds of the [G statistic](g_statistic). The test is repeated while the check runs, so the first is strict (p < 0.0001).
const CERTAIN: f64 = 15.0;
/// Enough for a rollback when the check ends (p < 0.003).
const LIKELY: f64 = 8.0;
/// Enough to continue until [`DURATION_MAX`].
const SUSPICIOUS: f64 = 2.0;
/// Below this many requests per second, a second failure would take long and weigh much, so the first may decide.
const LOW_RATE: f64 = 2.0;
/// The time that shows the rate.
const RATE_KNOWN_AFTER: Duration = Duration::from_secs(2);
/// A check passes once it has run for one of these times, and the canary has had that many requests.
const ENOUGH: [(Duration, u64); 2] = [(Duration::from_secs(5), 100), (Duration::from_secs(30), 3)];
const DURATION_MAX: Duration = Duration::from_secs(90);
/// How long a check waits for a node's first report, and for the first HTTP request.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The sum of the nodes' reports on one check.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    pub(crate) routed: u64,
    pub(crate) old: Counts,
    pub(crate) new: Counts,
    /// The canary has an unfinished request.
    pub(crate) pending: bool,
    /// The canary's first trap or timeout.
    pub(crate) cause: Option<String>,
    /// More requests are expected soon.
    pub(crate) has_traffic: bool,
    /// Every node has reported.
    pub(crate) is_complete: bool,
    /// How long this leader has collected reports.
    pub(crate) listened: Duration,
}

impl Evidence {
    pub(super) fn add(&mut self, report: &CheckReport) {
        self.routed = self.routed.saturating_add(report.routed);
        for (sum, counts) in [(&mut self.old, report.old), (&mut self.new, report.new)] {
            sum.requests = sum.requests.saturating_add(counts.requests);
            let failures = counts.failures.min(counts.requests);
            sum.failures = sum.failures.saturating_add(failures);
        }
        self.pending |= report.pending;
        self.cause = self.cause.take().or_else(|| report.cause.clone());
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Wait,
    Pass,
    Fail,
}

/// `elapsed` is the time since the canary became ready; `None` while it is not. With `must_end`, the verdict is not `Wait`.
pub(crate) fn decide(evidence: &Evidence, elapsed: Option<Duration>, must_end: bool) -> Verdict {
    let Evidence { old, new, .. } = *evidence;
    let after = |limit: Duration| elapsed.is_some_and(|elapsed| elapsed >= limit);
    let may_pass = elapsed.is_some()
        && (evidence.is_complete || (after(SILENCE_MAX) && evidence.listened >= SILENCE_MAX));
    let is_hanging = evidence.pending && new.requests == 0;
    let is_over = !evidence.has_traffic
        || (evidence.routed == 0 && after(SILENCE_MAX))
        || after(DURATION_MAX);
    let ends = must_end || (may_pass && is_over && !is_hanging);

    let worse = excess(new, old);
    let seconds = elapsed.unwrap_or_default().as_secs_f64();
    let is_slow = after(RATE_KNOWN_AFTER) && (evidence.routed as f64) < LOW_RATE * seconds;
    let is_plain = new.failures > 0 && rate(new) >= 0.5 && old.requests >= 3 && rate(old) <= 0.1;
    if (worse >= CERTAIN && new.failures >= 2)
        || (ends && worse >= LIKELY)
        || (is_plain && (ends || is_slow))
    {
        return Verdict::Fail;
    }
    let is_fix = new.failures == 0 && excess(old, new) >= CERTAIN;
    let is_enough = |(time, requests): &(Duration, u64)| after(*time) && new.requests >= *requests;
    let is_proven = is_fix || (worse < SUSPICIOUS && ENOUGH.iter().any(is_enough));
    if ends || (may_pass && is_proven) {
        return Verdict::Pass;
    }
    Verdict::Wait
}

fn rate(counts: Counts) -> f64 {
    counts.failures as f64 / counts.requests.max(1) as f64
}

/// The evidence that `one` fails more often than `other`. It is 0 for a small difference, which enough requests would make
/// significant.
fn excess(one: Counts, other: Counts) -> f64 {
    match rate(one) >= rate(other) * 1.25 + 0.005 {
        true => g_statistic(one, other),
        false => 0.0,
    }
}

/// The likelihood-ratio statistic of the 2x2 table. If both sides fail equally often, it is chi-squared with one degree of freedom.
fn g_statistic(a: Counts, b: Counts) -> f64 {
    let log_likelihood = |failures: f64, requests: f64| {
        let term = |count: f64| match count > 0.0 {
            true => count * (count / requests).ln(),
            false => 0.0,
        };
        term(failures) + term(requests - failures)
    };
    let [a, b] = [a, b].map(|counts| (counts.failures as f64, counts.requests as f64));
    let apart = log_likelihood(a.0, a.1) + log_likelihood(b.0, b.1);
    2.0 * (apart - log_likelihood(a.0 + b.0, a.1 + b.1))
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Fail, Pass, Wait};
    use super::*;
    use rand_xoshiro::Xoshiro256PlusPlus;
    use rand_xoshiro::rand_core::{RngCore, SeedableRng};

    /// From (failures, requests) of each side.
    fn evidence(new: (u64, u64), old: (u64, u64)) -> Evidence {
        let counts = |(failures, requests)| Counts { requests, failures };
        Evidence {
            routed: new.1 + old.1,
            new: counts(new),
            old: counts(old),
            has_traffic: true,
            is_complete: true,
            ..Evidence::default()
        }
    }

    fn at(evidence: &Evidence, seconds: u64) -> Verdict {
        decide(evidence, Some(Duration::from_secs(seconds)), false)
    }

    #[test]
    fn a_canary_fails_if_it_is_worse_than_the_old_pods() {
        for (new, old, seconds, expect) in [
            // At a high rate, one failure may be chance.
            ((1, 1), (0, 3), 0, Wait),
            ((1, 1), (0, 5000), 3, Wait),
            ((2, 2), (0, 42), 0, Fail),
            ((6, 120), (0, 360), 1, Fail),
            // At a low rate, it decides.
            ((1, 1), (0, 3), 4, Fail),
            ((1, 1), (3, 3), 4, Wait),
            ((1, 1), (0, 1), 4, Wait),
            // A dependency is down for both.
            ((9, 9), (350, 350), 30, Pass),
            ((10_100, 100_000), (30_000, 300_000), 5, Pass),
            ((0, 100), (0, 300), 4, Wait),
            ((0, 100), (0, 300), 5, Pass),
            ((0, 7), (0, 22), 29, Wait),
            ((0, 7), (0, 23), 30, Pass),
            ((1, 3), (0, 27), 30, Wait),
            ((3, 9), (0, 81), 90, Fail),
            ((1, 14), (0, 76), 90, Pass),
            // The release repairs a broken one.
            ((0, 4), (12, 12), 0, Pass),
            // Connections without HTTP requests.
            ((0, 0), (0, 0), 10, Pass),
        ] {
            let verdict = at(&evidence(new, old), seconds);
            assert_eq!(verdict, expect, "{new:?} {old:?} after {seconds} s");
        }
    }

    #[test]
    fn a_check_without_traffic_ends_once_the_canary_is_ready_and_the_nodes_have_reported() {
        let mut idle = evidence((0, 0), (0, 0));
        idle.has_traffic = false;
        assert_eq!((decide(&idle, None, false), at(&idle, 0)), (Wait, Pass));
        assert_eq!(decide(&idle, None, true), Pass);
        // A new leader has not heard from the nodes yet.
        idle.is_complete = false;
        assert_eq!(at(&idle, 300), Wait);
        idle.listened = SILENCE_MAX;
        assert_eq!((at(&idle, 9), at(&idle, 10)), (Wait, Pass));
    }

    #[test]
    fn a_canary_that_has_never_responded_does_not_pass() {
        let mut hanging = evidence((0, 0), (0, 900));
        hanging.pending = true;
        assert_eq!(at(&hanging, 300), Wait);
        assert_eq!(at(&evidence((1, 1), (0, 900)), 300), Fail);
    }

    /// The share of 400 seeded checks that fail. Every fourth request goes to the canary.
    fn failing_share(per_second: u32, new_rate: f64, old_rate: f64) -> f64 {
        let fails = |seed: &u64| {
            let mut random = Xoshiro256PlusPlus::seed_from_u64(*seed);
            let mut seen = evidence((0, 0), (0, 0));
            let mut verdicts = (1..).map(|number: u32| {
                let (counts, rate) = match number % 4 {
                    0 => (&mut seen.new, new_rate),
                    _ => (&mut seen.old, old_rate),
                };
                counts.requests += 1;
                let roll = f64::from(random.next_u32()) / f64::from(u32::MAX);
                counts.failures += u64::from(roll < rate);
                seen.routed += 1;
                let elapsed = Duration::from_secs(1) * number / per_second;
                decide(&seen, Some(elapsed), false)
            });
            verdicts.find(|verdict| *verdict != Wait) == Some(Fail)
        };
        (0..400).filter(fails).count() as f64 / 400.0
    }

    #[test]
    fn background_errors_rarely_cause_a_rollback_and_a_partial_failure_does() {
        for (per_second, new, old, expect) in [
            (100, 0.01, 0.01, 0.0..=0.01),
            (100, 0.3, 0.3, 0.0..=0.01),
            (10, 0.05, 0.05, 0.0..=0.02),
            (1, 0.01, 0.01, 0.0..=0.04),
            (1, 1.0, 0.0, 1.0..=1.0),
            (10, 0.2, 0.01, 0.97..=1.0),
            (100, 0.05, 0.0, 0.97..=1.0),
        ] {
            let share = failing_share(per_second, new, old);
            assert!(
                expect.contains(&share),
                "{per_second}/s, {new} against {old}: {share}"
            );
        }
    }
}
