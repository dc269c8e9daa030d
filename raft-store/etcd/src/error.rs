//! Why clients cannot be served.

use std::net::SocketAddr;

/// Why clients cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum EtcdError {
    /// Without TLS, the address would let everyone read and write the store.
    #[error(
        "refusing to serve clients at {address} without TLS: provide certificates (--cert, --key), or listen on a loopback address"
    )]
    PlainBeyondLoopback {
        /// The address.
        address: SocketAddr,
    },
    /// The listener's address cannot be read.
    #[error("the client listener failed: {0}")]
    Listener(#[from] std::io::Error),
}
