//! The pod's network, as a guest's sockets use it.
//!
//! Calls never block; the matching poll method signals when to call again. Only one task at a time
//! may wait on each poll method.

use bytes::Bytes;
use futures::future::BoxFuture;
use std::any::Any;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

/// Counts a socket against the limit until the last clone is dropped.
pub type SocketPermit = Arc<dyn Any + Send + Sync>;

/// The network as the sockets of one pod see it. Errors reach the guest by their kind or their number.
pub trait Sockets: Send + Sync {
    /// Counts a new socket against the limit.
    ///
    /// # Errors
    /// `QuotaExceeded` when there are too many.
    fn socket(&self) -> io::Result<SocketPermit>;

    /// Binds a TCP socket to an address of the pod. Port 0 selects a free port.
    ///
    /// # Errors
    /// `AddrInUse`, `AddrNotAvailable`.
    fn bind(&self, at: SocketAddr) -> io::Result<Arc<dyn Port>>;

    /// Connects, from `from` if the socket is bound. Dropping the future cancels the attempt.
    fn connect(
        &self,
        from: Option<SocketAddr>,
        to: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Arc<dyn Stream>>>;

    /// Binds a socket for datagrams, as [`Sockets::bind`] does for connections.
    ///
    /// # Errors
    /// The same.
    fn bind_datagrams(&self, at: SocketAddr) -> io::Result<Arc<dyn Datagrams>>;

    /// Resolves a name to at least one address.
    fn lookup(&self, name: String) -> BoxFuture<'static, Result<Vec<IpAddr>, NameError>>;

    /// Sends the container's upgrade requests to the socket that listens on this loopback port.
    ///
    /// # Errors
    /// `ConnectionRefused` if there is none.
    #[doc(hidden)]
    fn take_upgrades(&self, _port: u16) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Why a name has no address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameError {
    /// The name is invalid.
    Invalid,
    /// The name does not exist.
    Unknown,
    /// A temporary failure.
    Later,
    /// The guest may not resolve the name.
    Denied,
}

/// A bound port, released on drop.
pub trait Port: Send + Sync {
    /// The bound address, including the assigned port.
    fn local(&self) -> SocketAddr;
    /// Starts listening. Up to `backlog` connections may wait.
    fn listen(&self, backlog: usize);
    /// Ready when a connection waits.
    fn poll_acceptable(&self, cx: &Context<'_>) -> Poll<()>;
    /// The connection that has waited longest.
    fn accept(&self) -> Option<Arc<dyn Stream>>;
}

/// A connection. It is closed when the last reference is dropped.
pub trait Stream: Send + Sync {
    /// The address of this end.
    fn local(&self) -> SocketAddr;
    /// The address of the other end.
    fn peer(&self) -> SocketAddr;
    /// Ready when [`Stream::read`] has data, the end of the stream, or an error.
    fn poll_readable(&self, cx: &Context<'_>) -> Poll<()>;
    /// Reads at most `max` bytes. The result is empty if none are available, and `None` at the end
    /// of the stream.
    ///
    /// # Errors
    /// `ConnectionReset`.
    fn read(&self, max: usize) -> io::Result<Option<Bytes>>;
    /// Shuts down the read side.
    fn stop(&self);
    /// Ready when there is room to write, or when there never will be.
    fn poll_writable(&self, cx: &Context<'_>) -> Poll<()>;
    /// Bytes that may be written now.
    ///
    /// # Errors
    /// `BrokenPipe` when the other side reads no more.
    fn room(&self) -> io::Result<usize>;
    /// Writes bytes, at most as many as `room` returned.
    ///
    /// # Errors
    /// As [`Stream::room`].
    fn write(&self, bytes: Bytes) -> io::Result<()>;
    /// Shuts down the write side.
    fn finish(&self);
}

/// A socket for datagrams, bound for as long as this lives.
pub trait Datagrams: Send + Sync {
    /// The bound address, including the assigned port.
    fn local(&self) -> SocketAddr;
    /// Ready when a datagram waits.
    fn poll_receivable(&self, cx: &Context<'_>) -> Poll<()>;
    /// The oldest queued datagram and its source address.
    fn receive(&self) -> Option<(SocketAddr, Bytes)>;
    /// Sends a datagram, which may be lost.
    ///
    /// # Errors
    /// The destination is not allowed, or the datagram is too large.
    fn send(&self, to: SocketAddr, bytes: Bytes) -> io::Result<()>;
    /// Sets or clears the peer. With a peer, [`Datagrams::local`] returns the source address that it sees.
    fn connect(&self, _peer: Option<SocketAddr>) {}
    /// Takes the pending error of a connected socket: `ConnectionRefused` after sending to a closed port.
    /// [`Datagrams::poll_receivable`] is ready while there is one.
    fn take_error(&self) -> Option<io::Error> {
        None
    }
}

/// No network: everything is denied.
#[derive(Debug, Clone, Copy)]
pub struct NoSockets;

fn denied() -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, "there is no network")
}

impl Sockets for NoSockets {
    fn socket(&self) -> io::Result<SocketPermit> {
        Err(denied())
    }

    fn bind(&self, _: SocketAddr) -> io::Result<Arc<dyn Port>> {
        Err(denied())
    }

    fn connect(
        &self,
        _: Option<SocketAddr>,
        _: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Arc<dyn Stream>>> {
        Box::pin(async { Err(denied()) })
    }

    fn bind_datagrams(&self, _: SocketAddr) -> io::Result<Arc<dyn Datagrams>> {
        Err(denied())
    }

    fn lookup(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, NameError>> {
        Box::pin(async { Err(NameError::Denied) })
    }
}
