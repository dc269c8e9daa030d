//! Serves etcd's v3 gRPC API for a replicated store, so that `etcdctl` and any client library work.
//!
//! ```text
//! client -- HTTP/2 --> serve -> route -> kv, watch, lease, cluster, maintenance, lock, election -> Store
//!                                          `- translate: pure conversion of requests, responses and errors
//! ```
//! [`EtcdServer`] serves a [`Store`] that runs in this process. [`Member`] is a complete member of
//! a group: the store, the network to the others, and a server for clients.
//!
//! # Compatibility with etcd
//! Requests, responses, and the codes and texts of errors, which clients match on, follow the
//! sources of etcd 3.4 ([`API_VERSION`]). Followers serve reads and watches, and forward writes.
//!
//! # Differences
//! - There are no users or roles: any client that can connect may do everything. Calls of etcd's
//!   Auth service fail with "authentication is not enabled".
//! - A watch can start after a compaction point, not at it: the events of the compacted revision
//!   itself are gone. A watch that is cancelled for that gets the first revision it can start from.
//! - Learners serve reads and watches as other members do; etcd's refuse.
//! - A snapshot has keys, history and leases, but no membership.
//! - A hash covers only the keys at a revision, regardless of compaction. It can be compared
//!   between members of this store, but not with etcd's.

mod cluster;
mod coalescing;
mod codec;
mod config;
mod context;
mod election;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod kv;
mod leader;
mod lease;
mod lock;
mod maintenance;
mod member;
mod plain;
mod route;
mod serve;
mod snapshot;
mod translate;
mod wait_queue;
mod watch;

use std::future::Future;
use std::sync::Arc;

use raft_store::Store;
use tokio::net::TcpListener;

pub use config::EtcdConfig;
pub use error::EtcdError;
pub use member::{InitialState, Member, MemberConfig, MemberError, MemberTls, initial_cluster};

/// The etcd version that is reported to clients, some of which use it to detect features. 3.4.31 is
/// the first of its line with reliable progress notifications, which this server has too.
pub const API_VERSION: &str = "3.4.31";
/// The cluster version that is reported to clients.
pub const CLUSTER_VERSION: &str = "3.4.0";

/// The messages and clients of etcd's API, generated from `proto/rpc.proto`.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// Keys and events of etcd's API, generated from `proto/kv.proto`.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// The messages and clients of etcd's locks, generated from `proto/lock.proto`.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// The messages and clients of etcd's elections, generated from `proto/election.proto`.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

/// Serves the clients of one member.
pub struct EtcdServer {
    store: Store,
    config: EtcdConfig,
}

impl EtcdServer {
    /// A server for the clients of `store`.
    pub fn new(store: Store, config: EtcdConfig) -> Self {
        Self { store, config }
    }

    /// Serves until `shutdown` resolves. Then stops accepting connections, ends streams with
    /// "server stopped", finishes in-flight calls, and returns. The store keeps running.
    ///
    /// # Errors
    /// See [`EtcdError`]; nothing was served then.
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time enabled.
    pub async fn serve(
        self,
        listener: TcpListener,
        shutdown: impl Future,
    ) -> Result<(), EtcdError> {
        let Self { store, mut config } = self;
        let address = listener.local_addr()?;
        match &mut config.tls {
            Some(tls) => {
                let protocols = [serve::ALPN_H2, serve::ALPN_H1];
                Arc::make_mut(tls).alpn_protocols = protocols.map(<[u8]>::to_vec).to_vec();
            }
            None if !address.ip().is_loopback() => {
                return Err(EtcdError::PlainBeyondLoopback { address });
            }
            None => {}
        }
        let context = Arc::new(context::Context::new(store, config));
        Arc::new(serve::Server::new(context))
            .run(listener, shutdown)
            .await;
        Ok(())
    }
}

impl std::fmt::Debug for EtcdServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EtcdServer")
            .field("store", &self.store)
            .field("config", &self.config)
            .finish()
    }
}
