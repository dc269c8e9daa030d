//! Decides when a port moves to the overflow runtime.
//!
//! Accepting, refusing and closing connections runs no guest, so the fair scheduling of guests cannot limit it. A flood of connections
//! therefore gets other threads. Clients that keep their connections do not: a socket server would lose a fifth of its rate.

use crate::host::Host;
use euston_shares::Tenant;
use std::time::Duration;
use tokio::time::Instant;

/// The period over which arrivals are counted, and for which a port stays crowded, because a flood's count varies.
const PERIOD: Duration = Duration::from_secs(1);
/// The least connections in a period that count as many arrivals.
const ARRIVALS_MIN: usize = 100;
/// The least connections that make a crowd.
pub(crate) const CROWDED_MIN: usize = 128;

/// Whether a Service's namespace has many sockets, and another namespace has any.
pub(crate) fn is_crowded(host: &Host, service: &Tenant) -> bool {
    let (own, others) = host.sockets_held(service);
    own >= CROWDED_MIN && others > 0
}

/// Counts the connections or requests of a group, so that dividing a flood among Services gains nothing.
#[derive(Default)]
pub(crate) struct Arrivals {
    /// The start of the current period, which is its first arrival.
    since: Option<Instant>,
    count: usize,
    before: usize,
}

impl Arrivals {
    /// Counts an arrival, and returns whether the preceding period had many.
    pub(crate) fn record(&mut self, now: Instant) -> bool {
        let age = self.since.map_or(Duration::MAX, |since| now - since);
        if age >= PERIOD {
            self.before = if age < PERIOD * 2 { self.count } else { 0 };
            (self.since, self.count) = (Some(now), 0);
        }
        self.count += 1;
        self.before >= ARRIVALS_MIN
    }
}

/// The state of one port, or of a namespace's requests to other nodes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Placement {
    crowded_at: Option<Instant>,
    pub(crate) overflows: bool,
}

impl Placement {
    /// The state after an arrival.
    pub(crate) fn after(self, now: Instant, many_arrive: bool, is_crowded: bool) -> Self {
        let crowded_at = match is_crowded {
            true => Some(now),
            false => self.crowded_at.filter(|at| now - *at < PERIOD),
        };
        Self {
            crowded_at,
            overflows: many_arrive && crowded_at.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_flood_overflows() {
        let (mut now, mut arrivals, mut port) =
            (Instant::now(), Arrivals::default(), Placement::default());
        for (name, count, gap_micros, is_crowded, expect) in [
            ("many clients connect once", 2000, 200, true, false),
            ("a later client", 1, 5_000_000, true, false),
            ("clients come slowly", 100, 50_000, true, false),
            ("a flood", 2000, 1000, true, true),
            ("a short lull", 500, 1000, false, true),
            ("a quiet port beside a flood", 2000, 1000, false, false),
            ("a flood again", 1, 1000, true, true),
            (
                "only its open connections remain",
                1,
                2_000_000,
                true,
                false,
            ),
        ] {
            for _ in 0..count {
                now += Duration::from_micros(gap_micros);
                port = port.after(now, arrivals.record(now), is_crowded);
            }
            assert_eq!(port.overflows, expect, "{name}");
        }
    }
}
