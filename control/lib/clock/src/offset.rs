//! Differences between clocks.

use std::fmt;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

/// Clocks that differ by no more than this agree.
pub const TOLERANCE: SignedDuration = SignedDuration::from_secs(5);

/// How far a clock is ahead of a reference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offset {
    pub ahead: SignedDuration,
    /// The true value is within this distance.
    error: SignedDuration,
}

impl Offset {
    pub fn exact(ahead: SignedDuration) -> Self {
        let error = SignedDuration::ZERO;
        Self { ahead, error }
    }

    /// `remote` was read during a request that took `round_trip`, and ended at `received` by the reference.
    pub fn measure(remote: Timestamp, received: Timestamp, round_trip: Duration) -> Self {
        let error = SignedDuration::try_from(round_trip / 2).unwrap_or_default();
        let ahead = remote.duration_since(received) + error;
        Self { ahead, error }
    }

    /// The offset from another clock with the same reference.
    #[must_use]
    pub fn relative_to(self, other: Self) -> Self {
        Self {
            ahead: self.ahead - other.ahead,
            error: self.error + other.error,
        }
    }

    /// Whether it exceeds the tolerance, however the latency was divided between request and response.
    pub fn is_skewed(self) -> bool {
        self.ahead.abs() - self.error > TOLERANCE
    }
}

/// As `90 s ahead of` or `30 days behind`.
impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.ahead.abs().as_secs_f64();
        let (length, unit) = [(86_400.0, "days"), (3600.0, "h"), (60.0, "min")]
            .into_iter()
            .find(|(length, _)| seconds >= 2.5 * length)
            .unwrap_or((1.0, "s"));
        let side = match self.ahead.is_negative() {
            true => "behind",
            false => "ahead of",
        };
        write!(f, "{:.0} {unit} {side}", seconds / length)
    }
}

/// The median clock, if at least two clocks and more than half of `total` agree with it.
pub fn majority(offsets: impl IntoIterator<Item = Offset>, total: usize) -> Option<Offset> {
    let mut all = Vec::from_iter(offsets);
    all.sort_by_key(|one| one.ahead);
    let median = *all.get(all.len().checked_sub(1)? / 2)?;
    all.retain(|one| !one.relative_to(median).is_skewed());
    (all.len() > (total / 2).max(1)).then_some(median)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_not_skew() {
        let at = |second| Timestamp::from_second(second).unwrap();
        // The request lasts from 100 to 140.
        for (remote, expect) in [(94, true), (95, false), (145, false), (146, true)] {
            let offset = Offset::measure(at(remote), at(140), Duration::from_secs(40));
            assert_eq!(offset.is_skewed(), expect, "{remote}");
        }
    }
}
