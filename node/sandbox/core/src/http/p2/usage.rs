//! Decides when a reused instance is retired.

use crate::limits::Memory;

/// An instance is retired when it has grown by this fraction, as a divisor, of what its limit allows. A buffer that doubles then
/// still fits.
const GROWTH_DIVISOR: u64 = 3;

/// How much an instance has been used.
#[derive(Debug, Default)]
pub(super) struct InstanceUsage {
    requests: usize,
    initial_bytes: u64,
    bytes: u64,
}

impl InstanceUsage {
    /// For an instance that holds `bytes` before its first request.
    pub(super) fn new(bytes: u64) -> Self {
        Self {
            requests: 0,
            initial_bytes: bytes,
            bytes,
        }
    }

    pub(super) fn is_new(&self) -> bool {
        self.requests == 0
    }

    /// Records a request. Returns whether the instance may handle another.
    pub(super) fn record(&mut self, memory: Memory, requests_max: usize) -> bool {
        let step = memory.held.saturating_sub(self.bytes);
        (self.requests, self.bytes) = (self.requests + 1, memory.held);
        let grown = memory.held.saturating_sub(self.initial_bytes);
        let allowed = memory.limit.saturating_sub(self.initial_bytes) / GROWTH_DIVISOR;
        self.requests < requests_max && grown <= allowed && step <= memory.free_share
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests that an instance of 10 bytes handles under a limit of 100.
    fn lifetime(leak: u64, free_share: u64, requests_max: usize) -> u64 {
        let mut wear = InstanceUsage::new(10);
        let memory = |requests| Memory {
            held: 10 + leak * requests,
            limit: 100,
            free_share,
        };
        (1..)
            .find(|requests| !wear.record(memory(*requests), requests_max))
            .unwrap()
    }

    #[test]
    fn an_instance_is_retired_before_it_reaches_a_limit() {
        assert_eq!(lifetime(0, 0, 1), 1);
        assert_eq!(lifetime(0, 0, 128), 128);
        assert_eq!(lifetime(10, 100, 128), 4);
        assert_eq!(lifetime(10, 9, 128), 1, "other instances hold the rest");
        for leak in 1..=90 {
            assert!(10 + leak * lifetime(leak, 100, 128) <= 100, "{leak}");
        }
    }
}
