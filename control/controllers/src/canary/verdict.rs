//! Decides whether a canary fails more often than the old pods. No I/O.

use std::time::Duration;

use euston_api::canary::{CheckReport, Counts};
use serde::{Deserialize, Serialize};

/// Thresholds of the [G statistic](g_statistic). The test is repeated while the check runs, so the first is strict (p < 0.0001).
const CERTAIN: f64 = 15.0;
/// Enough for a rollback when the check ends (p < 0.003).
const LIKELY: f64 = 8.0;
/// Enough to continue until [`DURATION_MAX`].
const SUSPICIOUS: f64 = 2.0;
/// Without old pods to compare with, a good release may fail this share of its calls, or as many as its predecessor did.
const BACKGROUND_RATE: f64 = 0.1;
/// The threshold for that comparison, which three failures in three calls reach.
const CERTAIN_ALONE: f64 = 13.0;
/// It passes after this many calls.
const ENOUGH_ALONE: u64 = 20;
/// A check passes once it has run for one of these times, and the canary has had that many requests.
const ENOUGH: [(Duration, u64); 2] = [(Duration::from_secs(5), 100), (Duration::from_secs(30), 3)];
const DURATION_MAX: Duration = Duration::from_secs(90);
/// How long a check waits for a node's first report, and for the first HTTP request.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Calls that are judged apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Class {
    Requests,
    /// Events, messages and cron runs.
    Jobs,
}

impl Class {
    pub(crate) const ALL: [Self; 2] = [Self::Requests, Self::Jobs];

    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Jobs => "jobs",
        }
    }
}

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
    /// Whether a pass needs no confirmation by the release's first calls. They cannot confirm it while the old pods fail too.
    pub(crate) fn is_conclusive(&self) -> bool {
        (self.new.requests >= ENOUGH[1].1 && excess(self.new, self.old) < SUSPICIOUS)
            || rate(self.old) > 2.0 * BACKGROUND_RATE
    }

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

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    Pass,
    Wait,
    Fail,
}

/// The worse verdict of the classes that have traffic, and the class that it is for.
pub(crate) fn decide_both(
    [requests, jobs]: &[Evidence; 2],
    elapsed: Option<Duration>,
    must_end: bool,
) -> (Verdict, Class) {
    let [of_requests, of_jobs] = [requests, jobs].map(|one| {
        (
            one.routed > 0,
            decide(one, elapsed, must_end),
            one.new.requests,
        )
    });
    match jobs.routed > 0 && of_jobs > of_requests {
        true => (of_jobs.1, Class::Jobs),
        false => (of_requests.1, Class::Requests),
    }
}

/// Judges the first calls of a release. `before` are those of its predecessor, which may be long ago.
pub(crate) fn decide_alone(class: Class, new: Counts, before: Counts) -> Verdict {
    // Clients choose their requests, and repeat those that fail.
    let failures_min = if class == Class::Requests { 5 } else { 3 };
    let expected = Counts {
        requests: 1_000_000,
        failures: (rate(before).max(BACKGROUND_RATE) * 1e6) as u64,
    };
    match excess(new, expected) {
        worse if worse >= CERTAIN_ALONE && new.failures >= failures_min => Verdict::Fail,
        _ if new.requests >= ENOUGH_ALONE => Verdict::Pass,
        _ => Verdict::Wait,
    }
}

/// `elapsed` is the time since the canary became ready; `None` while it is not. With `must_end`, the verdict is not `Wait`.
fn decide(evidence: &Evidence, elapsed: Option<Duration>, must_end: bool) -> Verdict {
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
    // One failure may be chance, so it decides only if no more evidence will come.
    let is_plain = rate(new) > 0.5 && old.requests >= 3 && old.failures == 0;
    if (worse >= CERTAIN && new.failures >= 2) || (ends && (worse >= LIKELY || is_plain)) {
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
            // At a low rate, it decides only at the end.
            ((1, 1), (0, 3), 4, Wait),
            ((1, 1), (0, 9), 90, Fail),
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

    fn call(counts: &mut Counts, rate: f64, random: &mut Xoshiro256PlusPlus) {
        counts.requests += 1;
        counts.failures += u64::from(f64::from(random.next_u32()) < rate * 2_f64.powi(32));
    }

    fn first_calls_fail(class: Class, rate: f64, random: &mut Xoshiro256PlusPlus) -> bool {
        let mut counts = Counts::default();
        loop {
            call(&mut counts, rate, random);
            match decide_alone(class, counts, Counts::default()) {
                Wait => {}
                verdict => return verdict == Fail,
            }
        }
    }

    /// Whether a release is rolled back. The canary gets the share that a node gives it.
    fn fails(class: Class, per_second: u32, (new_rate, old_rate): (f64, f64), seed: u64) -> bool {
        let (random, mut seen, mut last) = (
            &mut Xoshiro256PlusPlus::seed_from_u64(seed),
            evidence((0, 0), (0, 0)),
            0,
        );
        let per_failure = if class == Class::Requests { 40 } else { 8 };
        let mut verdict = if per_second == 0 { Pass } else { Wait };
        while verdict == Wait {
            seen.routed += 1;
            if seen.routed >= 4 + last.max(seen.new.failures * per_failure) {
                last = seen.routed;
                call(&mut seen.new, new_rate, random);
            } else {
                call(&mut seen.old, old_rate, random);
            }
            verdict = decide(
                &seen,
                Some(Duration::from_secs(seen.routed) / per_second),
                false,
            );
        }
        verdict == Fail || (!seen.is_conclusive() && first_calls_fail(class, new_rate, random))
    }

    #[test]
    fn background_errors_rarely_cause_a_rollback_and_a_partial_failure_does() {
        let mut wrong = Vec::new();
        // At 0 per second, traffic begins after the rollout.
        for (per_second, new, old, expect) in [
            (100, 0.01, 0.01, 0.0..=0.01),
            (100, 0.3, 0.3, 0.0..=0.01),
            (10, 0.05, 0.05, 0.0..=0.01),
            (1, 0.01, 0.01, 0.0..=0.01),
            (1, 0.1, 0.1, 0.0..=0.015),
            (0, 0.1, 0.1, 0.0..=0.01),
            (0, 1.0, 0.1, 1.0..=1.0),
            (0, 0.5, 0.0, 0.8..=1.0),
            (1, 1.0, 0.0, 1.0..=1.0),
            (1, 1.0, 0.1, 1.0..=1.0),
            (1, 0.5, 0.0, 0.95..=1.0),
            (10, 0.2, 0.01, 0.97..=1.0),
            (100, 0.05, 0.0, 0.97..=1.0),
        ] {
            for class in Class::ALL {
                let count = (0..2000)
                    .filter(|seed| fails(class, per_second, (new, old), *seed))
                    .count();
                let row =
                    format!("{class:?}, {per_second}/s, {new} against {old}: {count} of 2000");
                println!("{row}");
                wrong.extend((!expect.contains(&(count as f64 / 2000.0))).then_some(row));
            }
        }
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn good_requests_do_not_hide_failing_jobs() {
        let after = Some(Duration::from_secs(5));
        for (new, old, expect) in [
            ((0, 0), (0, 0), Pass),
            ((1, 1), (0, 4), Wait),
            ((3, 3), (0, 17), Fail),
        ] {
            let both = [evidence((0, 900), (0, 2700)), evidence(new, old)];
            assert_eq!(decide_both(&both, after, false).0, expect);
        }
    }
}
