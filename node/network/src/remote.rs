//! The trait through which the pod network reaches other nodes.

use crate::body::Body;
use crate::handler::Undelivered;
use async_trait::async_trait;
use http::{Request, Response};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection to another agent.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// Carries requests to pods of other nodes.
#[async_trait]
pub trait RemoteTransport: Send + Sync {
    /// Sends a request to the pod at `to`, which runs on the named node, and returns when the
    /// response's head is there. Bodies stream in both directions; dropping the future or the
    /// response's body cancels the exchange.
    ///
    /// # Errors
    /// [`Undelivered::Refused`] only when the whole request is still at hand and no guest has seen
    /// it.
    async fn send(
        &self,
        node: &str,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered>;

    /// Opens a connection to the agent of the named node, which serves it with
    /// [`PodNet::serve_link`](crate::PodNet::serve_link). The caller applies the timeout.
    ///
    /// # Errors
    /// `HostUnreachable`, or the error of connecting.
    async fn dial(&self, node: &str) -> io::Result<Box<dyn Wire>> {
        let why = format!("there is no route to the node {node}");
        Err(io::Error::new(ErrorKind::HostUnreachable, why))
    }
}
