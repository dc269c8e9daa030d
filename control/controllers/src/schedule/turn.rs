//! When a schedule runs, independent of what it runs. The state is a Lease's spec, so it survives a leader change.
//!
//! | Field | Meaning |
//! | --- | --- |
//! | `renewTime` | All scheduled times up to this one are done |
//! | `acquireTime` | When the latest run was assigned. It identifies that run |
//! | `holderIdentity` | What the run was assigned to, until it has ended |
//! | `leaseDurationSeconds` | After this time the run has ended, even if its holder cannot be reached |

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;

use crate::clock::{self, SETBACK_SECONDS_MAX};

/// A scheduled time that is older than this is skipped.
const LATE_SECONDS_MAX: i64 = 3600;
/// Added to a run's timeout, for the delivery of its request and for the clocks of two leaders.
const MARGIN_SECONDS: i32 = 15;

/// What a schedule needs now. Times are Unix times.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn<'a> {
    /// Nothing until this time, if there is one.
    Wait(Option<i64>),
    /// One run, for all times that have passed since the previous one was assigned.
    Due,
    /// A run may be in progress.
    Held { holder: &'a str, run: i64 },
    /// A run has timed out.
    Expired,
}

fn second(time: Option<&MicroTime>) -> i64 {
    time.map_or(0, |time| time.0.as_second())
}

fn time(second: i64) -> Option<MicroTime> {
    Timestamp::from_second(second).ok().map(MicroTime)
}

/// A recorded time, or a recent one if the clock was set back since.
fn past(recorded: i64, now: i64) -> i64 {
    match recorded > now + SETBACK_SECONDS_MAX {
        true => now - SETBACK_SECONDS_MAX,
        false => recorded,
    }
}

fn done(spec: &LeaseSpec, now: i64) -> i64 {
    past(second(spec.renew_time.as_ref()), now).max(now - LATE_SECONDS_MAX)
}

/// The latest of the times for which a run is [`Turn::Due`].
pub(crate) fn latest_due(
    spec: &LeaseSpec,
    next: impl Fn(i64) -> Option<i64>,
    now: i64,
) -> Option<i64> {
    let times = std::iter::successors(next(done(spec, now)), |time| next(*time));
    times.take_while(|time| *time <= now).last()
}

/// `next` gives the first scheduled time after its argument.
pub(crate) fn turn(spec: &LeaseSpec, next: impl Fn(i64) -> Option<i64>, now: i64) -> Turn<'_> {
    let run = second(spec.acquire_time.as_ref());
    if let Some(holder) = spec.holder_identity.as_deref() {
        let age = time(run)
            .zip(time(now))
            .map_or(0, |(run, now)| clock::age(run.0, now.0).as_secs());
        return match age.cast_signed() > i64::from(spec.lease_duration_seconds.unwrap_or(0)) {
            true => Turn::Expired,
            false => Turn::Held { holder, run },
        };
    }
    // A run that did not start is assigned again, with another ID.
    match next(done(spec, now)).map(|due| due.max(past(run, now) + 1)) {
        Some(due) if due <= now => Turn::Due,
        later => Turn::Wait(later),
    }
}

/// Skips the times up to `now`, for a new or changed schedule.
pub(crate) fn restart(spec: &mut LeaseSpec, now: i64) {
    spec.renew_time = time(now);
}

/// Assigns the run `now`.
pub(super) fn acquire(spec: &mut LeaseSpec, holder: String, timeout_seconds: u32, now: i64) {
    let timeout = i32::try_from(timeout_seconds).unwrap_or(i32::MAX);
    spec.holder_identity = Some(holder);
    spec.renew_time = spec
        .renew_time
        .take()
        .and_then(|done| time(past(done.0.as_second(), now)));
    spec.acquire_time = time(now);
    spec.lease_duration_seconds = Some(timeout.saturating_add(MARGIN_SECONDS));
}

/// Ends the run. It stays due only if it is known not to have started.
pub(super) fn release(spec: &mut LeaseSpec, may_have_started: bool) {
    spec.holder_identity = None;
    if may_have_started {
        let done = second(spec.renew_time.as_ref()).max(second(spec.acquire_time.as_ref()));
        spec.renew_time = time(done);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(spec: &LeaseSpec, now: i64, expect: Turn<'_>) {
        let every_ten = |after: i64| Some((after / 10 + 1) * 10);
        assert_eq!(turn(spec, every_ten, now), expect);
    }

    #[test]
    fn each_time_runs_once_and_times_during_a_run_are_merged() {
        let spec = &mut LeaseSpec::default();
        restart(spec, 100);
        check(spec, 109, Turn::Wait(Some(110)));
        check(spec, 110, Turn::Due);
        acquire(spec, "a".into(), 60, 110);
        release(spec, true);
        check(spec, 110, Turn::Wait(Some(120)));

        acquire(spec, "a".into(), 60, 120);
        let (holder, run) = ("a", 120);
        check(spec, 195, Turn::Held { holder, run });
        check(spec, 196, Turn::Expired);
        release(spec, true);
        check(spec, 196, Turn::Due);
        let every_ten = |after: i64| Some((after / 10 + 1) * 10);
        assert_eq!(latest_due(spec, every_ten, 196), Some(190));
        acquire(spec, "b".into(), 60, 196);
        release(spec, true);
        check(spec, 197, Turn::Wait(Some(200)));
    }

    #[test]
    fn a_run_that_did_not_start_is_repeated_with_another_id() {
        let spec = &mut LeaseSpec::default();
        restart(spec, 100);
        acquire(spec, "a".into(), 60, 110);
        release(spec, false);
        check(spec, 110, Turn::Wait(Some(111)));
        check(spec, 111, Turn::Due);
    }

    #[test]
    fn a_time_is_skipped_when_it_is_an_hour_late() {
        let spec = &mut LeaseSpec::default();
        restart(spec, 100);
        let once = |after| (after < 200).then_some(200);
        assert_eq!(turn(spec, once, 3799), Turn::Due);
        assert_eq!(turn(spec, once, 3800), Turn::Wait(None));
    }

    #[test]
    fn a_schedule_does_not_wait_for_the_date_of_a_wrong_clock() {
        let spec = &mut LeaseSpec::default();
        for now in [90_000, 1000] {
            check(spec, now, Turn::Due);
            acquire(spec, "a".into(), 60, now);
            release(spec, true);
            check(spec, now, Turn::Wait(Some(now + 10)));
        }
        // A small correction repeats no run.
        check(spec, 950, Turn::Wait(Some(1010)));
    }
}
