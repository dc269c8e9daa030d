//! One member of a group, whole: the store, the network to the other members, and the server for clients.
//!
//! ```text
//! listen for members -> [ask who the members are, to join] -> open the store -> serve members -> serve clients -> publish
//! ```

mod config;
mod join;

use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use raft_store::{Error, OpenError, SKIPPED_REVISIONS, Start, StopCause, Store};
use raft_store_peer::{PeerConfig, PeerError, PeerNetwork};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use config::{InitialState, MemberConfig, MemberTls, initial_cluster};

use crate::{EtcdError, EtcdServer};

/// The pause between attempts to publish this member's name and client URLs, which fail until there
/// is a leader.
const PUBLISH_PAUSE: Duration = Duration::from_millis(500);

/// Why a member could not be started, or ended.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The configuration contradicts itself.
    #[error("{what}")]
    Config {
        /// What is wrong, and what to give instead.
        what: String,
    },
    /// The address for clients cannot be listened at.
    #[error("cannot listen for clients at {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        source: std::io::Error,
    },
    /// The network between members cannot be started.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// No member of the group knows of this one.
    #[error(
        "cannot join: the cluster has no member with the peer url {own}; add it first (etcdctl member add), then start it ({last})"
    )]
    NotAdded {
        /// This member's peer urls.
        own: String,
        /// The result of the last query.
        last: String,
    },
    /// The group has seen this member before, and its data directory is new.
    #[error(
        "the member at {by} reports that the member at {own} has run before, but its data directory is new: its Raft state is lost, so it cannot rejoin with the same member ID; remove it from the cluster (etcdctl member remove {id:x}), add it again, and start it with --initial-cluster-state existing"
    )]
    Forgotten {
        /// This member's former ID.
        id: u64,
        /// This member's peer urls.
        own: String,
        /// The URL of the member that reported it.
        by: String,
    },
    /// The store cannot be opened.
    #[error("cannot open the store: {0}")]
    Open(#[from] OpenError),
    /// Clients cannot be served.
    #[error(transparent)]
    Serve(#[from] EtcdError),
    /// The member stopped by itself.
    #[error("the member has stopped: {0}")]
    Stopped(StopCause),
}

/// A running member. Dropping it stops it immediately; [`Member::shutdown`] stops it gracefully.
pub struct Member {
    store: Store,
    network: PeerNetwork,
    client_address: SocketAddr,
    stop: CancellationToken,
    serving: JoinHandle<Result<(), EtcdError>>,
    _publishing: AbortOnDropHandle<()>,
}

impl Member {
    /// Starts a member. When this returns, clients are served, as far as that is possible without a
    /// leader.
    ///
    /// A new data directory is initialized as `config` says; an existing one keeps its identity. To
    /// join a running group, the member fetches the member list from the peer URLs in
    /// [`MemberConfig::initial_cluster`], and finds its ID by its own peer URL. So it must have
    /// been added to the group before.
    ///
    /// # Errors
    /// See [`MemberError`].
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time enabled.
    pub async fn start(mut config: MemberConfig) -> Result<Self, MemberError> {
        config.check()?;
        // Bind first: a port in use is the most common mistake, and nothing needs undoing yet.
        let failed = |source| MemberError::Listen {
            address: config.listen_client,
            source,
        };
        let clients = TcpListener::bind(config.listen_client)
            .await
            .map_err(failed)?;
        let client_address = clients.local_addr().map_err(failed)?;
        let mut peer = PeerConfig {
            tls: config.tls.as_ref().map(|tls| tls.peer.clone()),
            ..PeerConfig::new(config.listen_peer)
        };
        peer.allow_for(&config.store);
        if config.state == InitialState::New && !config.store.is_begun() {
            // Before listening, so that other members do not connect and wait for a response.
            join::check_unseen(&peer, &config).await?;
        }
        let network = PeerNetwork::listen(peer.clone()).await?;
        config.store.start = match config.state {
            InitialState::New => Start::Group {
                token: config.token.clone(),
                members: config.initial_cluster.clone(),
            },
            InitialState::Existing if config.store.is_begun() => Start::Alone,
            InitialState::Existing => join::ask(&peer, &config).await?,
        };
        if let Some(snapshot) = config.snapshot
            && !config.store.is_begun()
        {
            restore(snapshot, config.store.clone()).await?;
        }
        let mut client_urls = config.advertise_client;
        if client_urls.is_empty() {
            client_urls = vec![config::url(client_address, config.tls.is_some())];
        }
        let store = Store::open_in_group(config.store, network.transport()).await?;
        network.serve(store.inbox())?;
        let mut serve = config.serve;
        serve.tls = config.tls.map(|tls| tls.clients);
        let stop = CancellationToken::new();
        let server = EtcdServer::new(store.clone(), serve);
        let serving = tokio::spawn(server.serve(clients, stop.clone().cancelled_owned()));
        let publishing = tokio::spawn(publish(store.clone(), client_urls));
        let status = store.status();
        tracing::info!(
            name = status.name,
            member = format_args!("{:016x}", status.member_id),
            cluster = format_args!("{:016x}", status.cluster_id),
            clients = %client_address,
            members = %network.local_addr(),
            "the member is serving clients"
        );
        Ok(Self {
            store,
            network,
            client_address,
            stop,
            serving,
            _publishing: AbortOnDropHandle::new(publishing),
        })
    }

    /// The store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Where clients are served, with the port that was chosen.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// The address that serves other members, with the chosen port.
    pub fn peer_address(&self) -> SocketAddr {
        self.network.local_addr()
    }

    /// Runs until `shutdown` resolves, then stops gracefully.
    ///
    /// # Errors
    /// [`MemberError::Stopped`] if the member stops by itself: its disk failed, or it was removed from the group.
    pub async fn run(self, shutdown: impl Future) -> Result<(), MemberError> {
        let cause = tokio::select! {
            _ = shutdown => None,
            cause = self.store.stopped() => Some(cause),
        };
        self.shutdown().await?;
        cause.map_or(Ok(()), |cause| Err(MemberError::Stopped(cause)))
    }

    /// Stops gracefully: transfers leadership, finishes in-flight calls, and releases the data
    /// directory and the ports.
    ///
    /// # Errors
    /// [`MemberError::Serve`] if clients could not be served.
    pub async fn shutdown(self) -> Result<(), MemberError> {
        self.store.hand_over().await;
        self.stop.cancel();
        let served = self.serving.await;
        self.store.shutdown().await;
        self.network.shutdown().await;
        match served {
            Ok(served) => Ok(served?),
            Err(error) => Err(MemberError::Config {
                what: format!("the client server failed: {error}"),
            }),
        }
    }
}

impl std::fmt::Debug for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Member")
            .field("store", &self.store)
            .field("client_address", &self.client_address)
            .finish_non_exhaustive()
    }
}

/// Initializes the empty data directory from a snapshot.
async fn restore(snapshot: PathBuf, config: raft_store::Config) -> Result<(), MemberError> {
    let restored = tokio::task::spawn_blocking(move || {
        raft_store::restore(&snapshot, &config, SKIPPED_REVISIONS)
    });
    let group = restored.await.map_err(|error| MemberError::Config {
        what: format!("reading the snapshot failed: {error}"),
    })??;
    tracing::info!(
        cluster = format_args!("{:016x}", group.cluster_id),
        revision = group.revision,
        "creating a new cluster from a snapshot"
    );
    Ok(())
}

/// Publishes this member's name and client URLs, retrying until that succeeds.
async fn publish(store: Store, client_urls: Vec<String>) {
    loop {
        match store.publish(client_urls.clone()).await {
            Ok(()) => return,
            Err(Error::Stopped { .. }) => return,
            Err(error) => {
                tracing::debug!(%error, "this member's client urls are not published yet")
            }
        }
        sleep(PUBLISH_PAUSE).await;
    }
}
