//! Ages that a jump of the clock does not change, so that it removes no machine.

use jiff::{SignedDuration, Timestamp};

pub(crate) fn age(stamp: Timestamp, now: Timestamp) -> SignedDuration {
    euston_clock::age(stamp, now).try_into().unwrap_or_default()
}
