//! How the network of a member is set up.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;

use crate::error::PeerError;

/// The configuration of the peer network. [`PeerConfig::new`] fills in defaults.
#[derive(Clone)]
pub struct PeerConfig {
    /// Where to listen for other members; port 0 chooses a free one.
    pub listen: SocketAddr,
    /// The URLs at which this member listens. Other members try them first, so that a member that restarts at a new
    /// address is reached before the group has recorded it. Default none.
    pub advertise: Vec<String>,
    /// Mutual TLS. Without it members speak plain TCP, and `listen` must be a loopback address.
    pub tls: Option<PeerTls>,
    /// Allows plain TCP on a non-loopback address. Any host that reaches it can then write to the
    /// store. Default false.
    pub plain_beyond_loopback: bool,
    /// Accepts frames from unknown members of the same group, unless they were removed. Default
    /// true: a member that was down while all others were replaced can learn of the new ones only
    /// from them.
    pub strangers: bool,
    /// Bytes of frames that may wait for one member. Default 64 MiB. When it is full, frames to that member are
    /// dropped; a frame that is larger is taken when the queue is empty.
    pub queue_bytes: usize,
    /// The largest frame that is taken in. Default 512 MiB: the largest transaction and some more.
    pub frame_bytes_max: usize,
    /// Incoming connections at one time. Default 256: two for each member, and room for those that end slowly.
    pub connections_max: usize,
    /// The timeout for connecting and admitting the first call, and for a call's handshake. Default
    /// 3 s: TCP and TLS take two round trips, and a lost SYN is retransmitted after a second.
    pub connect_timeout: Duration,
    /// The pause after a first failure to reach a member; it doubles with every further one. Default 20 ms.
    pub backoff_min: Duration,
    /// The longest such pause. Default 1 s.
    pub backoff_max: Duration,
    /// The interval of keep-alive pings on an idle connection. Default 500 ms.
    pub keepalive_interval: Duration,
    /// The timeout of a ping. Default 3 s: a few retransmissions over a long link.
    pub keepalive_timeout: Duration,
    /// How often the round trip to a member is measured. Default 1 s.
    pub round_trip_interval: Duration,
    /// A snapshot transfer fails, on either side, after this long without progress. Default 30 s.
    pub snapshot_stall_max: Duration,
    /// How long a receiver may take to verify and sync a complete snapshot. Default 10 min, for
    /// gigabytes on a slow disk. Keep-alives still detect a dead receiver meanwhile.
    pub snapshot_finish_max: Duration,
}

impl PeerConfig {
    /// The default configuration of a member that listens at `listen`.
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            advertise: Vec::new(),
            tls: None,
            plain_beyond_loopback: false,
            strangers: true,
            queue_bytes: 64 << 20,
            frame_bytes_max: 512 << 20,
            connections_max: 256,
            connect_timeout: Duration::from_secs(3),
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            keepalive_interval: Duration::from_millis(500),
            keepalive_timeout: Duration::from_secs(3),
            round_trip_interval: Duration::from_secs(1),
            snapshot_stall_max: Duration::from_secs(30),
            snapshot_finish_max: Duration::from_secs(600),
        }
    }

    /// Raises the connection timeouts so that they do not undercut a store's configured election timeout.
    pub fn allow_for(&mut self, store: &raft_store::Config) {
        let election_timeout = store.election_timeout.unwrap_or_default();
        self.connect_timeout = self.connect_timeout.max(election_timeout);
        self.keepalive_timeout = self.keepalive_timeout.max(election_timeout);
    }

    pub(crate) fn check(&self) -> Result<(), PeerError> {
        if self.tls.is_none() && !self.plain_beyond_loopback && !self.listen.ip().is_loopback() {
            return Err(PeerError::PlainBeyondLoopback {
                address: self.listen,
            });
        }
        let positive = [
            ("queue_bytes", self.queue_bytes > 0),
            ("frame_bytes_max", self.frame_bytes_max > 0),
            ("connections_max", self.connections_max > 0),
            ("connect_timeout", !self.connect_timeout.is_zero()),
            ("backoff_min", !self.backoff_min.is_zero()),
            ("keepalive_interval", !self.keepalive_interval.is_zero()),
            ("keepalive_timeout", !self.keepalive_timeout.is_zero()),
            ("round_trip_interval", !self.round_trip_interval.is_zero()),
        ];
        if let Some((name, _)) = positive.iter().find(|(_, positive)| !positive) {
            return Err(PeerError::Config {
                what: format!("{name} must not be zero"),
            });
        }
        if self.backoff_max < self.backoff_min {
            return Err(PeerError::Config {
                what: format!(
                    "backoff_max is {:?}, must be at least backoff_min ({:?})",
                    self.backoff_max, self.backoff_min
                ),
            });
        }
        Ok(())
    }
}

impl std::fmt::Debug for PeerConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerConfig")
            .field("listen", &self.listen)
            .field("tls", &self.tls.is_some())
            .field("strangers", &self.strangers)
            .field("queue_bytes", &self.queue_bytes)
            .finish_non_exhaustive()
    }
}

/// Mutual TLS between members. This crate overrides the ALPN protocol (`h2`).
#[derive(Clone)]
pub struct PeerTls {
    /// For incoming connections. A caller without a certificate is rejected even if this
    /// configuration allows it.
    pub server: Arc<rustls::ServerConfig>,
    /// For connections to other members: shows this member's certificate.
    pub client: Arc<rustls::ClientConfig>,
    /// Decides whether a verified certificate is authorized for the member ID that the caller
    /// claims. With `None`, any accepted certificate is authorized for every member.
    pub check: Option<CheckCaller>,
}

/// See [`PeerTls::check`]. An error is a reason, for the logs of both sides.
pub type CheckCaller = Arc<dyn Fn(&Caller<'_>) -> Result<(), String> + Send + Sync>;

/// The identity of a caller.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// The member it says it is.
    pub member: u64,
    /// Where it calls from.
    pub address: SocketAddr,
    /// Its certificate, then those it was signed with.
    pub certificates: &'a [CertificateDer<'static>],
}
