//! Carries a replicated store's messages and snapshots between its members, over gRPC (HTTP/2) and
//! mutual TLS.
//!
//! ```text
//! core -- Transport --> queue per member -- one stream each, batched --> Inbox -- core of the other member
//!                       bounded, drops                                   waits for room (backpressure)
//!          snapshots: a connection of their own, read and written on threads that may block
//! ```
//! [`PeerNetwork::listen`] binds the port and provides the [`Transport`] that a store needs to
//! open; [`PeerNetwork::serve`] then takes the open store's [`Inbox`].
//!
//! # Guarantees
//! - Frames to one member arrive in order and at most once, even across connections. A member's new
//!   stream ends the previous one, and delivers only after that has finished.
//! - [`Transport::send`] only takes a lock, moves the frames and wakes a task. Frames that do not
//!   fit the queue, or wait for an unreachable member, are dropped and counted, and reported to the
//!   core through [`Inbox::unreachable`].
//! - A member that is down is redialled with a back-off up to [`PeerConfig::backoff_max`], and
//!   immediately when it calls. So a restarted member is reached as soon as it starts.
//! - Every call begins with a handshake that names the caller, the callee and the cluster. A
//!   mismatch is rejected with a status that names both sides, and each side logs it once.
//! - A snapshot is complete only with an end marker of the right length, not when its stream ends.
//!
//! # Out of scope
//! The meaning of frames, the leader, and a member's health beyond its connection.

mod address;
mod assembly;
mod config;
mod counters;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod group;
mod handshake;
mod link;
mod network;
mod peer;
mod queue;
mod sender;
mod serve;
mod service;
mod snapshot_in;
mod snapshot_out;
#[cfg(test)]
mod tests;
mod unreachable;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::{Inbox, Transport};
use tokio::net::TcpListener;
use tokio::time::timeout;

pub use config::{Caller, CheckCaller, PeerConfig, PeerTls};
pub use counters::{Counters, MemberCounters};
pub use error::PeerError;
pub use group::Group;
use network::{Network, NetworkTransport};
use service::PeerService;

/// What HTTP/2 is called in a TLS handshake.
const ALPN: &[u8] = b"h2";
/// How long tasks may take to stop gracefully.
const SHUTDOWN_MAX: Duration = Duration::from_secs(2);

/// The messages, generated from `proto/peer.proto`.
mod proto {
    #![allow(missing_docs, clippy::all)] // generated
    tonic::include_proto!("euston.raft.peer.v1");
}

/// Fetches the member list from the member at a peer URL, for one that is about to join or
/// bootstrap. The response comes from that member's local state, without a quorum.
///
/// # Errors
/// [`PeerError::Ask`] if it cannot be reached, or does not answer within some seconds.
pub async fn ask_members(url: &str, mut config: PeerConfig) -> Result<Group, PeerError> {
    speak_http2(&mut config);
    group::ask(url, &config).await
}

fn speak_http2(config: &mut PeerConfig) {
    if let Some(tls) = &mut config.tls {
        Arc::make_mut(&mut tls.server).alpn_protocols = vec![ALPN.to_vec()];
        Arc::make_mut(&mut tls.client).alpn_protocols = vec![ALPN.to_vec()];
    }
}

/// A member's end of the peer network. Dropping it stops it; [`PeerNetwork::shutdown`] also waits
/// for that.
pub struct PeerNetwork {
    network: Arc<Network>,
    /// Until serving begins.
    listener: Mutex<Option<TcpListener>>,
    /// The network whose port this one shares.
    primary: Option<Arc<Network>>,
}

/// The port of a [`PeerNetwork`], which a second group can share. All members of that group must share their ports so.
#[derive(Clone)]
pub struct SharedPort(Arc<Network>);

impl SharedPort {
    /// A network with connections of its own. It takes the port's calls for the second group from [`PeerNetwork::serve`] on.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn network(&self) -> PeerNetwork {
        PeerNetwork {
            network: Arc::new(self.0.new_secondary()),
            listener: Mutex::new(None),
            primary: Some(Arc::clone(&self.0)),
        }
    }

    /// The ID of another cluster whose members keep calling the first group, with certificates that it would accept.
    pub fn other_cluster(&self) -> Option<u64> {
        let (id, called) = (*self.0.other_cluster.lock())?;
        (called.elapsed() / 5 < self.0.config.backoff_max).then_some(id)
    }
}

impl PeerNetwork {
    /// Binds the port. Nothing is accepted or sent before [`PeerNetwork::serve`].
    ///
    /// # Errors
    /// See [`PeerError`].
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time enabled.
    pub async fn listen(mut config: PeerConfig) -> Result<Self, PeerError> {
        config.check()?;
        speak_http2(&mut config);
        let failed = |source| PeerError::Listen {
            address: config.listen,
            source,
        };
        let listener = TcpListener::bind(config.listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self {
            network: Arc::new(Network::new(config, address)),
            listener: Mutex::new(Some(listener)),
            primary: None,
        })
    }

    /// The port, for a second group.
    pub fn shared_port(&self) -> SharedPort {
        SharedPort(Arc::clone(&self.network))
    }

    /// Where it listens, with the port that was chosen.
    pub fn local_addr(&self) -> SocketAddr {
        self.network.address
    }

    /// The store's transport. It is usable immediately: frames sent before [`PeerNetwork::serve`]
    /// are queued.
    pub fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(NetworkTransport(Arc::clone(&self.network)))
    }

    /// Starts accepting calls for `inbox`, and calling other members on its behalf. The network
    /// holds `inbox` until it stops.
    ///
    /// # Errors
    /// [`PeerError::NotWaiting`] when called twice, or after the end.
    pub fn serve(&self, inbox: Inbox) -> Result<(), PeerError> {
        if let Some(primary) = &self.primary
            && !self.network.stop.is_cancelled()
        {
            self.network.set_inbox(inbox.clone());
            *primary.secondary.write() = Some(PeerService::new(Arc::clone(&self.network), inbox));
            return Ok(());
        }
        let listener = self.listener.lock().take();
        let Some(listener) = listener.filter(|_| !self.network.stop.is_cancelled()) else {
            return Err(PeerError::NotWaiting {
                address: self.network.address,
            });
        };
        self.network.set_inbox(inbox.clone());
        let serving = serve::run(Arc::clone(&self.network), inbox, listener);
        self.network.spawn(serving);
        Ok(())
    }

    /// The traffic counters.
    pub fn counters(&self) -> Counters {
        self.network.counters()
    }

    /// Closes all connections, and ends incoming streams gracefully. On return, the port is free,
    /// the inbox is released, and outgoing snapshots have been reported as failed.
    pub async fn shutdown(&self) {
        drop(self.listener.lock().take());
        self.leave_port();
        let network = &self.network;
        network.stop.cancel();
        network.tasks.close();
        if timeout(SHUTDOWN_MAX, network.tasks.wait()).await.is_err() {
            network.force.cancel();
            network.tasks.wait().await;
        }
        network.forget_inbox();
    }

    fn leave_port(&self) {
        if let Some(primary) = &self.primary {
            let mut secondary = primary.secondary.write();
            secondary.take_if(|service| service.belongs_to(&self.network));
        }
    }
}

impl Drop for PeerNetwork {
    fn drop(&mut self) {
        self.leave_port();
        self.network.stop.cancel();
        self.network.forget_inbox();
    }
}

impl std::fmt::Debug for PeerNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerNetwork")
            .field("address", &self.network.address)
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
