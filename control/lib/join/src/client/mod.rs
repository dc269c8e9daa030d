//! The client side of joining: first contact, stored credentials, and their renewal.

mod agent;
mod contact;
mod members;
mod rejoin;
mod renewal;
mod server;
mod stored;

use std::time::Duration;

use euston_client::AddressError;
use euston_tls::TlsError;

pub use agent::{AgentJoin, JoinedAgent, join_agent};
pub use contact::{JOIN_PATIENCE, successor_ca};
pub use members::{
    MembersError, disarm_alarms, list_alarms, list_members, move_leader, promote_member,
    remove_member, replace_member,
};
pub use renewal::{Renewal, keep_current, keep_joined};
pub use server::{JoinedServer, ServerJoin, join_server, join_server_with_keys};

/// Why a machine did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No server responded with the CA that the token names.
    #[error("cannot join: cannot fetch the CA from any server: {}", .0.join("; "))]
    NoContact(Vec<String>),
    /// A server rejected the request.
    #[error("cannot join: the cluster refuses: {0}")]
    Refused(String),
    /// No server accepted the request in time.
    #[error("cannot join within {}s: {last}", .patience.as_secs())]
    Timeout {
        /// How long it was tried.
        patience: Duration,
        /// The last error.
        last: String,
    },
    /// The stored credentials are unusable, and there is no token to join again.
    #[error(
        "cannot start as {name}: {why}; set --token; create one on a server with `euston token create --role {role}`"
    )]
    NeedsToken {
        /// The name of the node or server.
        name: String,
        /// Why a token is needed.
        why: String,
        /// The role of the token.
        role: crate::Role,
    },
    /// The data directory belongs to another node or cluster.
    #[error(
        "cannot start as {name}: the directory {dir} {why}; use another directory, or remove this one to start from scratch"
    )]
    OtherData {
        /// The name of the node or server.
        name: String,
        /// The folder.
        dir: String,
        /// Whose it is.
        why: String,
    },
    /// A server's response is invalid.
    #[error("cannot join: {0}")]
    Answer(String),
    /// Certificates or files.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An invalid address in a response or a file.
    #[error(transparent)]
    Address(#[from] AddressError),
}
