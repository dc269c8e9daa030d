//! Dates lines by elapsed time, and converts that to the reader's clock. A wrong or corrected clock of the node then hides no line.

use euston_api::logs::NodeLogs;
use euston_platform::clock::since_boot;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::ops::Range;
use std::sync::LazyLock;

/// An offset in this range of nanoseconds may be the delay of the request.
const IGNORED: Range<i64> = -10_000_000..5_000_000_000;

fn calendar() -> i64 {
    i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or_default()
}

/// Nanoseconds since 1970, as if the clock had not been set since the first call.
pub(super) fn now() -> i64 {
    static BOOT: LazyLock<i64> = LazyLock::new(|| calendar() - since_boot().as_nanos() as i64);
    BOOT.saturating_add(since_boot().as_nanos() as i64)
}

/// This node's [`now`] and the reader's clock.
pub(crate) struct Clocks {
    now: i64,
    /// How far the former is ahead.
    offset: i64,
}

impl Clocks {
    pub(crate) fn compare(reader: Option<i64>) -> Self {
        let now = now();
        let offset = now.saturating_sub(reader.unwrap_or_else(calendar));
        let offset = if IGNORED.contains(&offset) { 0 } else { offset };
        Self { now, offset }
    }

    /// The position from which to read. One in the future is from an earlier process, whose clock was ahead.
    pub(crate) fn after(&self, position: i64, since: i64) -> i64 {
        let is_valid = position <= self.now.saturating_add(IGNORED.end);
        let since = if since > 0 {
            since.saturating_add(self.offset)
        } else {
            0
        };
        since.max(if is_valid { position } else { 0 })
    }

    pub(crate) fn convert(&self, mut logs: NodeLogs) -> NodeLogs {
        let lines = logs.lines.iter_mut().map(|line| &mut line.time);
        for time in lines.chain(logs.traps.iter_mut().map(|trap| &mut trap.time)) {
            *time = time
                .checked_sub(SignedDuration::from_nanos(self.offset))
                .unwrap_or(*time);
        }
        logs
    }
}
