//! Connection tracking for datagrams from outside the pod network.
//!
//! A pod sees the client's own address and replies to it. The reply must leave through the node and
//! port that the client sent to, so that path is remembered for a while, as in a firewall.

use crate::netpolicy::Peer;
use ahash::AHashMap;
use bytes::Bytes;
use euston_shares::{Permit, Pool, Tenant};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;

/// The idle timeout of an entry, as for a UDP stream in Linux's connection tracking.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(120);
/// Entries per node, about 25 MiB. Replies to clients beyond a share are dropped.
const PATHS_MAX: usize = 98_304;
/// How often expired entries are removed while the table is full.
pub(super) const TIDY_EVERY: Duration = Duration::from_secs(1);

/// Carries replies to a client: a port of this node, or the link to the node that has the client.
pub(super) trait ReplyPath: Send + Sync {
    /// Sends a reply from a pod, or drops it if there is no room.
    fn reply(&self, from: (&Peer, SocketAddr), client: SocketAddr, bytes: &Bytes);
}

impl ReplyPath for UdpSocket {
    fn reply(&self, _: (&Peer, SocketAddr), client: SocketAddr, bytes: &Bytes) {
        let _ = self.try_send_to(bytes, client);
    }
}

/// By pod and client.
type Pair = (SocketAddr, SocketAddr);

/// A node's table of reply paths.
pub(super) struct ReplyPaths {
    room: Pool,
    entries: Mutex<Entries>,
    /// Whether there has ever been an entry. Most nodes have none, and skip the lookup.
    used: AtomicBool,
}

#[derive(Default)]
struct Entries {
    paths: AHashMap<Pair, (Weak<dyn ReplyPath>, Instant, Permit)>,
    tidied: Option<Instant>,
}

impl Default for ReplyPaths {
    fn default() -> Self {
        Self {
            room: Pool::new(PATHS_MAX),
            entries: Mutex::default(),
            used: AtomicBool::new(false),
        }
    }
}

impl ReplyPaths {
    /// Records the reply path of a client that has just sent to a pod.
    pub(super) fn note(
        &self,
        pair: Pair,
        path: Weak<dyn ReplyPath>,
        tenant: impl FnOnce() -> Tenant,
        now: Instant,
    ) {
        self.used.store(true, Ordering::Release);
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.paths.get_mut(&pair) {
            (entry.0, entry.1) = (path, now);
            return;
        }
        let tenant = tenant();
        let mut permit = self.room.try_acquire(&tenant, 1);
        if permit.is_none()
            && entries
                .tidied
                .is_none_or(|at| now.saturating_duration_since(at) > TIDY_EVERY)
        {
            entries.tidied = Some(now);
            entries
                .paths
                .retain(|_, (_, last, _)| now.saturating_duration_since(*last) <= IDLE_MAX);
            permit = self.room.try_acquire(&tenant, 1);
        }
        if let Some(permit) = permit {
            entries.paths.insert(pair, (path, now, permit));
        }
    }

    /// Sends a pod's reply to an external client. Returns `false` if no such client has sent to the pod.
    pub(super) fn reply(&self, sender: &Peer, (pod, client): Pair, bytes: &Bytes) -> bool {
        let Some(path) = self.path((pod, client), Instant::now()) else {
            return false;
        };
        if let Some(path) = path.upgrade() {
            path.reply((sender, pod), client, bytes);
        }
        true
    }

    /// The path for a pod's reply, if the client has sent to it recently.
    fn path(&self, pair: Pair, now: Instant) -> Option<Weak<dyn ReplyPath>> {
        if !self.used.load(Ordering::Acquire) {
            return None;
        }
        let mut entries = self.entries.lock();
        let (path, last, _) = entries.paths.get_mut(&pair)?;
        if now.saturating_duration_since(*last) > IDLE_MAX {
            entries.paths.remove(&pair);
            return None;
        }
        *last = now;
        Some(path.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_expire_when_idle_and_are_limited() {
        let table = ReplyPaths {
            room: Pool::new(8),
            ..ReplyPaths::default()
        };
        let greedy = || Tenant::namespace("greedy");
        let now = Instant::now();
        let pod: SocketAddr = "10.128.0.2:53".parse().unwrap();
        let port = || Weak::<UdpSocket>::new();
        assert!(table.path((pod, client(1)), now).is_none());
        table.note((pod, client(1)), port(), greedy, now);
        for (number, after, expect) in [
            (2, 0, false),
            (1, 100, true),
            (1, 200, true),
            (1, 321, false),
        ] {
            let at = now + Duration::from_secs(after);
            let found = table.path((pod, client(number)), at);
            assert_eq!(found.is_some(), expect, "{number} after {after} s");
        }
        for number in 0..20 {
            table.note((pod, client(number)), port(), greedy, now);
        }
        assert_eq!(table.entries.lock().paths.len(), 7);
        table.note(
            (pod, client(99)),
            port(),
            || Tenant::namespace("quiet"),
            now,
        );
        assert!(table.path((pod, client(99)), now).is_some());
        table.note((pod, client(u32::MAX)), port(), greedy, now + 2 * IDLE_MAX);
        assert_eq!(
            table.entries.lock().paths.len(),
            1,
            "the old ones made room"
        );
    }

    fn client(number: u32) -> SocketAddr {
        SocketAddr::from((number.to_be_bytes(), 40_000))
    }
}
