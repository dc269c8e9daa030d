//! The pod network's two delivery traits: to a container of this node, and to another node.

use crate::sockets::Wire;
use crate::{Body, SendError};
use async_trait::async_trait;
use http::{Request, Response};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

/// Why a request got no response.
#[derive(Debug)]
pub enum Undelivered {
    /// The request was refused before any guest saw it and before its body was read, so it may be
    /// retried at another endpoint.
    Refused {
        /// The unconsumed request.
        request: Box<Request<Body>>,
        /// The reason.
        why: &'static str,
    },
    /// It may have been seen; trying again is not safe.
    Failed(SendError),
}

/// What listens on a port of a pod of this node.
#[async_trait]
pub trait HttpHandler: Send + Sync {
    /// Handles a request, whose URI is absolute.
    ///
    /// # Errors
    /// [`Undelivered::Refused`] while the handler is starting or draining. A guest's failure
    /// becomes a response (500, 502, 503 or 504) instead.
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered>;

    /// The number of requests that it has accepted and that are waiting to run.
    fn queued(&self) -> usize {
        0
    }
}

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
