//! Which clock a server follows.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::offset::{Offset, majority};
use crate::timeline::Timeline;

/// Returns a server's [`Reading`].
pub const PATH: &str = "/euston/v1/status/clock";

/// A server prefers its own wall clock to one that is this close, because it reads it without latency.
const PRECISION: SignedDuration = SignedDuration::from_secs(1);

/// A server's clocks.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reading {
    pub wall: Timestamp,
    pub cluster: Timestamp,
    /// Whether `cluster` is more than a guess after a reboot.
    pub is_settled: bool,
}

/// A server's clocks, relative to this server's cluster time.
#[derive(Clone, Copy, Debug)]
pub struct Vote {
    server: u64,
    wall: Offset,
    cluster: Offset,
    is_settled: bool,
}

impl Reading {
    pub(crate) fn new(timeline: &Timeline, wall: Timestamp, uptime: Duration) -> Self {
        Self {
            wall,
            cluster: timeline.now(uptime),
            is_settled: timeline.is_settled,
        }
    }

    /// Of the wall clock from the cluster time.
    pub fn offset(self) -> Offset {
        Offset::exact(self.wall.duration_since(self.cluster))
    }

    /// See [`Offset::measure`].
    pub fn vote(self, server: u64, received: Timestamp, round_trip: Duration) -> Vote {
        Vote {
            server,
            wall: Offset::measure(self.wall, received, round_trip),
            cluster: Offset::measure(self.cluster, received, round_trip),
            is_settled: self.is_settled,
        }
    }
}

/// Adjusts the timeline, and returns by how much. `servers` includes those that did not respond.
pub(crate) fn agree(
    timeline: &mut Timeline,
    own: Vote,
    peers: &[Vote],
    servers: usize,
    uptime: Duration,
) -> SignedDuration {
    let all = || peers.iter().copied().chain([own]);
    // Without a majority, all follow one server, preferably one that has counted the time since there was a majority.
    let first = all().min_by_key(|one| (!one.is_settled, one.server));
    let first = first.unwrap_or(own);
    let (target, is_confirmed) = match majority(all().map(|one| one.wall), servers) {
        Some(median) => (median, true),
        None if servers <= 1 || first.server == own.server && !own.is_settled => (own.wall, false),
        None => (first.cluster, first.is_settled),
    };
    let by = match own.wall.relative_to(target).ahead.abs() <= PRECISION {
        true => own.wall.ahead,
        false => target.ahead,
    };
    timeline.step(by, uptime);
    if is_confirmed {
        timeline.confirm();
    } else if servers <= 1 {
        timeline.settle_alone();
    }
    by
}
