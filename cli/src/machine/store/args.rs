//! The flags of `euston store`, named as etcd names them where it has them.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::StoreOptions;

#[derive(Args, Debug, Clone)]
pub(crate) struct StoreArgs {
    #[command(flatten)]
    pub(crate) config: crate::machine::config_flag::ConfigFile,
    /// This member's name in --initial-cluster
    #[arg(long, value_name = "NAME")]
    pub(crate) name: String,
    /// Data directory for the log, snapshots and member identity; created if missing
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Listen address for clients; must be loopback without certificates
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:2379")]
    pub(crate) listen_client: SocketAddr,
    /// Listen address for peers; must be loopback without certificates
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:2380")]
    pub(crate) listen_peer: SocketAddr,
    /// Peer addresses of all members including this one, as in n1=10.0.0.1:2380,n2=10.0.0.2:2380 [default: only this
    /// member]
    #[arg(long, value_name = "NAME=IP:PORT,...")]
    pub(crate) initial_cluster: Option<String>,
    /// Distinguishes clusters that are started with the same member list
    #[arg(long, value_name = "TEXT", default_value = "euston-store")]
    pub(crate) initial_cluster_token: String,
    /// Whether to start a new cluster or to join an existing one after `etcdctl member add`. Applies only to an empty
    /// data directory
    #[arg(long, value_enum, default_value_t = State::New)]
    pub(crate) initial_cluster_state: State,
    /// Initial data of a new cluster: a file from `etcdctl snapshot save` (also of etcd) or `euston snapshot save`. Use
    /// the same file on all initial members. Applies only to an empty data directory
    #[arg(long, value_name = "FILE")]
    pub(crate) from_snapshot: Option<PathBuf>,
    /// Client URL to advertise; may be repeated [default: the listen address]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub(crate) advertise_client: Vec<String>,
    /// This member's certificate (PEM), for clients and for other members
    #[arg(long, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// The certificate's private key (PEM, PKCS #8)
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// The CA that signed the certificates of members and clients (PEM)
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Allow clients without a certificate. Any client that reaches the port then has full access
    #[arg(long, requires = "ca")]
    pub(crate) anonymous_clients: bool,
    #[command(flatten)]
    pub(crate) store: StoreOptions,
    /// Maximum request size, in bytes of keys and values
    #[arg(long, value_name = "BYTES", default_value_t = 1536 << 10)]
    pub(crate) max_request_bytes: usize,
    /// Maximum number of comparisons, and of operations per branch, in a transaction
    #[arg(long, value_name = "COUNT", default_value_t = 128)]
    pub(crate) max_txn_ops: usize,
    /// Bytes of log after which a snapshot is written
    #[arg(long, value_name = "BYTES", default_value_t = 64 << 20)]
    pub(crate) snapshot_log_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum State {
    New,
    Existing,
}
