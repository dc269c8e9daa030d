//! Connection tracking for datagrams from outside the pod network.
//!
//! A pod sees the client's own address and replies to it. The reply must leave through the node and
//! port that the client sent to, so that path is remembered for a while, as in a firewall.

use super::link::Link;
use ahash::AHashMap;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;

/// The idle timeout of an entry, as for a UDP stream in Linux's connection tracking.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(120);
/// Entries per node, about 10 MiB. Replies to further clients are dropped.
const RETURNS_MAX: usize = 65_536;
/// How often expired entries are removed while the table is full.
const TIDY_EVERY: Duration = Duration::from_secs(1);

/// The path of a reply to its client.
#[derive(Clone)]
pub(super) enum Way {
    /// By this port of the node, as long as it is open.
    Port(Weak<UdpSocket>),
    /// Through the node that received the client's datagram.
    Link(Weak<Link>),
}

/// By pod and client.
type Talk = (SocketAddr, SocketAddr);

/// A node's table of reply paths.
#[derive(Default)]
pub(super) struct Returns {
    known: Mutex<Known>,
    /// Whether there has ever been an entry. Most nodes have none, and skip the lookup.
    used: AtomicBool,
}

#[derive(Default)]
struct Known {
    ways: AHashMap<Talk, (Way, Instant)>,
    tidied: Option<Instant>,
}

impl Returns {
    /// Records the reply path of a client that has just sent to a pod.
    pub(super) fn note(&self, talk: Talk, way: Way, now: Instant) {
        self.used.store(true, Ordering::Release);
        let mut known = self.known.lock();
        let tidied = known.tidied;
        let is_full = known.ways.len() >= RETURNS_MAX;
        if is_full && tidied.is_none_or(|at| now.saturating_duration_since(at) > TIDY_EVERY) {
            known.tidied = Some(now);
            let lives = |last: &Instant| now.saturating_duration_since(*last) <= IDLE_MAX;
            known.ways.retain(|_, (_, last)| lives(last));
        }
        if known.ways.len() < RETURNS_MAX || known.ways.contains_key(&talk) {
            known.ways.insert(talk, (way, now));
        }
    }

    /// The path for a pod's reply, if the client has sent to it recently.
    pub(super) fn way(&self, talk: Talk, now: Instant) -> Option<Way> {
        if !self.used.load(Ordering::Acquire) {
            return None;
        }
        let mut known = self.known.lock();
        let (way, last) = known.ways.get_mut(&talk)?;
        if now.saturating_duration_since(*last) > IDLE_MAX {
            known.ways.remove(&talk);
            return None;
        }
        *last = now;
        Some(way.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_are_known_while_something_passes_and_only_so_many() {
        let returns = Returns::default();
        let now = Instant::now();
        let pod: SocketAddr = "10.128.0.2:53".parse().unwrap();
        let link = || Way::Link(Weak::new());
        assert!(returns.way((pod, client(1)), now).is_none());
        returns.note((pod, client(1)), link(), now);
        for (number, after, expect) in [
            (2, 0, false),
            (1, 100, true),
            (1, 200, true),
            (1, 321, false),
        ] {
            let at = now + Duration::from_secs(after);
            let found = returns.way((pod, client(number)), at);
            assert_eq!(found.is_some(), expect, "{number} after {after} s");
        }
        for number in 0..RETURNS_MAX as u32 + 10 {
            returns.note((pod, client(number)), link(), now);
        }
        assert_eq!(returns.known.lock().ways.len(), RETURNS_MAX);
        returns.note((pod, client(u32::MAX)), link(), now + 2 * IDLE_MAX);
        assert_eq!(returns.known.lock().ways.len(), 1, "the old ones made room");
    }

    fn client(number: u32) -> SocketAddr {
        SocketAddr::from((number.to_be_bytes(), 40_000))
    }
}
