//! Limits on each client's rate and concurrency.
//!
//! A rate is one time per client and object (the generic cell rate algorithm), in a table of fixed size. A new client replaces
//! the one among a few that is nearest to its full allowance, so a flood of addresses neither takes memory nor frees a client
//! that is being limited.

use crate::body::{Body, plain};
use ahash::{AHashMap, RandomState};
use euston_gateway::model::Origin;
use euston_gateway::policy::Rate;
use http::{Response, StatusCode, header};
use parking_lot::Mutex;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// With [`WAYS`], 131,072 clients in about 2 MiB.
const SETS: usize = 1 << 14;
const WAYS: usize = 8;

/// Keys, and when each has its full allowance again, in nanoseconds since the start.
type Set = Mutex<[(u64, u64); WAYS]>;
/// Bounded by the requests in flight.
type Counts = Arc<Mutex<AHashMap<u64, u32>>>;

pub(in crate::gateway) struct Limiter {
    hasher: RandomState,
    started: Instant,
    sets: OnceLock<Box<[Set]>>,
    in_flight: Counts,
}

/// Counts a request against its client's concurrency.
pub(in crate::gateway) struct InFlight(Counts, u64);

impl Default for Limiter {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            started: Instant::now(),
            sets: OnceLock::new(),
            in_flight: Counts::default(),
        }
    }
}

/// One subscriber has a whole IPv6 network.
fn network(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
    }
}

fn refusal(status: StatusCode, wait: Duration) -> Response<Body> {
    let mut response = plain(status, "too many requests from this address");
    let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    response
        .headers_mut()
        .insert(header::RETRY_AFTER, seconds.into());
    response
}

impl Limiter {
    #[allow(clippy::result_large_err)] // the error is the response
    pub(in crate::gateway) fn admit(
        &self,
        origin: &Origin,
        client: IpAddr,
    ) -> Result<Option<InFlight>, Response<Body>> {
        let (policy, of) = (&origin.policy, &origin.precedence);
        if policy
            .unlimited_sources
            .iter()
            .any(|range| range.contains(&client))
        {
            return Ok(None);
        }
        // The key includes the limit, so changing a limit resets its counters.
        let key = |rate: Option<&Rate>| {
            let limit = rate.map(|rate| (rate.interval, rate.burst));
            self.hasher
                .hash_one((origin.kind, &of.namespace, &of.name, network(client), limit))
        };
        for rate in &policy.rates {
            let outcome = self.take(key(Some(rate)), rate, self.started.elapsed());
            outcome.map_err(|wait| refusal(rate.status, wait))?;
        }
        let Some(most) = policy.concurrency else {
            return Ok(None);
        };
        let (key, mut counts) = (key(None), self.in_flight.lock());
        let count = counts.entry(key).or_default();
        if *count >= most {
            return Err(refusal(
                StatusCode::SERVICE_UNAVAILABLE,
                Duration::from_secs(1),
            ));
        }
        *count += 1;
        Ok(Some(InFlight(self.in_flight.clone(), key)))
    }

    /// The error is the time until the next request is allowed.
    fn take(&self, key: u64, rate: &Rate, now: Duration) -> Result<(), Duration> {
        let sets = self
            .sets
            .get_or_init(|| (0..SETS).map(|_| Set::default()).collect());
        let mut set = sets[key as usize % SETS].lock();
        let (now, interval) = (now.as_nanos() as u64, rate.interval.as_nanos() as u64);
        let known = set.iter().position(|(known, _)| *known == key);
        let way = known
            .or_else(|| (0..WAYS).min_by_key(|way| set[*way].1))
            .unwrap_or(0);
        let full_at = known.map_or(now, |way| set[way].1.max(now)) + interval;
        match (full_at - now).saturating_sub(interval * u64::from(rate.burst)) {
            0 => set[way] = (key, full_at),
            early => return Err(Duration::from_nanos(early)),
        }
        Ok(())
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut counts = self.0.lock();
        match counts.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&self.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limited_client_stays_limited_among_a_million_others() {
        let (limiter, second) = (Limiter::default(), Duration::from_secs(1));
        let rate = Rate {
            interval: second,
            burst: 3,
            status: StatusCode::TOO_MANY_REQUESTS,
        };
        let take = |key: u64, now: u32| limiter.take(key, &rate, second * now);
        assert_eq!(
            [1; 4].map(|key| take(key, 0)),
            [Ok(()), Ok(()), Ok(()), Err(second)]
        );
        assert!((2..1_000_000).all(|key| take(key, 0).is_ok()));
        assert_eq!(
            [0, 1, 1].map(|now| take(1, now)),
            [Err(second), Ok(()), Err(second)]
        );
        assert_eq!(
            [9; 4].map(|now| take(1, now).is_ok()),
            [true, true, true, false]
        );
    }
}
