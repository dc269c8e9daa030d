//! Why a network could not be started.

use std::net::SocketAddr;

/// Why a network could not be started.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The address cannot be listened at.
    #[error("cannot listen for other members at {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        source: std::io::Error,
    },
    /// Without TLS, the address would let everyone write to the store.
    #[error(
        "refusing to listen for other members at {address} without TLS: provide certificates, use a loopback address, or allow plaintext connections from any address"
    )]
    PlainBeyondLoopback {
        /// The address.
        address: SocketAddr,
    },
    /// The configuration contradicts itself.
    #[error("{what}")]
    Config {
        /// What is wrong.
        what: String,
    },
    /// The member list could not be fetched.
    #[error("cannot fetch the member list from {url}: {why}")]
    Ask {
        /// Where it was to be called.
        url: String,
        /// What went wrong.
        why: String,
    },
    /// The network is already serving, or was shut down.
    #[error("the peer transport at {address} is already running or was shut down")]
    NotWaiting {
        /// Where it listens.
        address: SocketAddr,
    },
}
