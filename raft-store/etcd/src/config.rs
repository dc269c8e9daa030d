//! The configuration of the etcd API server.

use std::sync::Arc;
use std::time::Duration;

/// A message's allowed overhead beyond the request itself, as in etcd.
pub(crate) const OVERHEAD_BYTES: usize = 512 << 10;

/// Settings for serving clients. [`EtcdConfig::default`] has etcd's defaults.
#[derive(Clone)]
pub struct EtcdConfig {
    /// TLS; `None` serves plain connections, on a loopback address only. The configuration decides
    /// whether clients need a certificate. This crate overrides its ALPN protocols (`h2`,
    /// `http/1.1`).
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// The largest request, in bytes of keys and values. Default 1.5 MiB. The store's own bound
    /// ([`raft_store::Config::request_bytes_max`]) holds as well, and should be the same.
    pub request_bytes_max: usize,
    /// The most conditions, or operations per branch, in one transaction; nested ones get the
    /// remainder. Default 128. The store's own limit ([`raft_store::Config::txn_ops_max`]) also
    /// applies.
    pub txn_ops_max: usize,
    /// Connections at one time. Default 10,000; when full, further ones wait in the kernel's backlog.
    pub connections_max: usize,
    /// Calls at one time on a connection. Default 4,096: a client with a thousand watches on streams of their own fits;
    /// further calls wait at the client.
    pub streams_max: u32,
    /// Watches on one stream. Default 10,000, each of which costs some KiB and, if its client lags, the bounded queue of a
    /// [`raft_store::Watcher`]. Further ones are refused.
    pub watches_per_stream_max: usize,
    /// The interval of progress notifications for idle watches that request them. Default 10 min.
    pub progress_interval: Duration,
    /// For a connection's TLS handshake, and its first bytes. Default 10 s.
    pub handshake_timeout: Duration,
    /// The interval of keep-alive pings on an idle connection. Default 30 s.
    pub keepalive_interval: Duration,
    /// The timeout of a ping. Default 20 s.
    pub keepalive_timeout: Duration,
    /// How long in-flight calls may take at shutdown before they are aborted. Default 5 s.
    pub shutdown_timeout: Duration,
}

impl Default for EtcdConfig {
    fn default() -> Self {
        Self {
            tls: None,
            request_bytes_max: 1536 << 10,
            txn_ops_max: 128,
            connections_max: 10_000,
            streams_max: 4_096,
            watches_per_stream_max: 10_000,
            progress_interval: Duration::from_secs(600),
            handshake_timeout: Duration::from_secs(10),
            keepalive_interval: Duration::from_secs(30),
            keepalive_timeout: Duration::from_secs(20),
            shutdown_timeout: Duration::from_secs(5),
        }
    }
}

impl std::fmt::Debug for EtcdConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EtcdConfig")
            .field("tls", &self.tls.is_some())
            .field("request_bytes_max", &self.request_bytes_max)
            .field("txn_ops_max", &self.txn_ops_max)
            .finish_non_exhaustive()
    }
}
