//! The cluster time as one server keeps it.
//!
//! It advances with the time since boot, which cannot be set. Each step is recorded, so that the age of a timestamp is the
//! time that has really passed.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::offset::TOLERANCE;

/// Older steps are forgotten.
const STEPS_MAX: usize = 256;
/// How long a jump is reported.
const JUMP_NOTICE: Duration = Duration::from_secs(3600);

/// `uptime` is always the time since boot.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timeline {
    /// The cluster time at an uptime of zero.
    boot: Timestamp,
    /// Steps before this time are unknown.
    began: Timestamp,
    /// Oldest first.
    steps: Vec<Step>,
    /// Whether the time was confirmed since boot, or there is no other server to confirm it.
    pub(crate) is_settled: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Step {
    from: Timestamp,
    to: Timestamp,
    /// The machine was off, for a time that only its wall clock can tell.
    is_reboot: bool,
    /// Made since the timeline was last settled.
    is_provisional: bool,
}

fn between(earlier: Timestamp, later: Timestamp) -> Duration {
    Duration::try_from(later.duration_since(earlier)).unwrap_or_default()
}

impl Timeline {
    pub fn new(wall: Timestamp, uptime: Duration) -> Self {
        Self {
            boot: wall.checked_sub(uptime).unwrap_or(wall),
            began: wall,
            steps: Vec::new(),
            is_settled: false,
        }
    }

    pub fn now(&self, uptime: Duration) -> Timestamp {
        self.boot.checked_add(uptime).unwrap_or(Timestamp::MAX)
    }

    /// Moves the time. Ages do not change, unless the move is within the tolerance.
    pub fn step(&mut self, by: SignedDuration, uptime: Duration) {
        let from = self.now(uptime);
        self.boot = self.boot.checked_add(by).unwrap_or(self.boot);
        self.record(from, self.now(uptime), false);
    }

    /// Continues after a reboot. `last` is the last known time before it.
    pub(crate) fn reboot(&mut self, last: Timestamp, wall: Timestamp, uptime: Duration) {
        self.boot = wall.checked_sub(uptime).unwrap_or(wall);
        self.is_settled = false;
        self.record(last, wall, true);
    }

    /// Other servers have confirmed the time, so the downtime counts and this server's guesses do not.
    pub(crate) fn confirm(&mut self) {
        self.steps.retain(|step| !step.is_provisional);
        self.is_settled = true;
    }

    /// There is no other server, so all steps stand.
    pub(crate) fn settle_alone(&mut self) {
        for step in &mut self.steps {
            step.is_provisional = false;
        }
        self.is_settled = true;
    }

    fn record(&mut self, from: Timestamp, to: Timestamp, is_reboot: bool) {
        if to.duration_since(from).abs() <= TOLERANCE {
            return;
        }
        if self.steps.len() >= STEPS_MAX {
            self.began = self.steps.remove(0).to;
        }
        self.steps.push(Step {
            from,
            to,
            is_reboot,
            is_provisional: !self.is_settled,
        });
    }

    /// The time that has passed since the cluster time last was `stamp`. `None` for a future time that it never was.
    pub fn age(&self, stamp: Timestamp, now: Timestamp) -> Option<Duration> {
        let is_ordered = |a: Timestamp, b: Timestamp| a.duration_since(b) <= TOLERANCE;
        let (mut end, mut passed, mut since_skipped) = (now, Duration::ZERO, None);
        for step in self.steps.iter().rev() {
            if is_ordered(step.to, stamp) && is_ordered(stamp, end) {
                return Some(passed + between(stamp.max(step.to), end));
            }
            passed += between(step.to, end);
            end = step.from;
            if (step.from..step.to).contains(&stamp) {
                since_skipped.get_or_insert(passed);
            }
        }
        let age = match is_ordered(stamp, end) {
            // The forgotten steps may be of any size.
            true if self.steps.len() >= STEPS_MAX => passed + between(stamp.max(self.began), end),
            true if is_ordered(self.began, stamp) => return Some(passed + between(stamp, end)),
            true => passed + between(stamp, end),
            false => since_skipped?,
        };
        // Another clock wrote it, and either side of a step may be the right one.
        is_ordered(stamp, now).then(|| age.min(between(stamp, now)))
    }

    /// The sum of the last hour's jumps, unless they cancel each other or earlier ones.
    pub(crate) fn recent_jump(&self, now: Timestamp) -> Option<SignedDuration> {
        let (mut end, mut passed) = (now, Duration::ZERO);
        let (mut sum, mut recent) = (SignedDuration::ZERO, None);
        for step in self.steps.iter().rev().take_while(|step| !step.is_reboot) {
            passed += between(step.to, end);
            end = step.from;
            sum += step.to.duration_since(step.from);
            if passed < JUMP_NOTICE {
                recent = Some(sum);
            }
        }
        recent.filter(|recent| recent.abs().min(sum.abs()) > TOLERANCE)
    }
}
