//! What a guest's sockets need from outside: the network of its pod.
//!
//! Calls never wait; where there is something to wait for, a poll beside them tells when to call again. One
//! task waits for each thing at a time.

use bytes::Bytes;
use futures::future::BoxFuture;
use std::any::Any;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

/// Keeps a socket counted until the last of these is dropped.
pub type Place = Arc<dyn Any + Send + Sync>;

/// The network as the sockets of one pod see it. Errors reach the guest by their kind or their number.
pub trait Sockets: Send + Sync {
    /// Counts one socket more.
    ///
    /// # Errors
    /// `QuotaExceeded` when there are too many.
    fn socket(&self) -> io::Result<Place>;

    /// Binds a socket for connections to an address of the pod, and to any port if that is 0.
    ///
    /// # Errors
    /// `AddrInUse`, `AddrNotAvailable`.
    fn bind(&self, at: SocketAddr) -> io::Result<Arc<dyn Port>>;

    /// Connects, from the address that the socket is bound to, if it is. Dropping the future gives up.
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

    /// The addresses of a name, never none.
    fn lookup(&self, name: String) -> BoxFuture<'static, Result<Vec<IpAddr>, NameError>>;
}

/// Why a name has no address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameError {
    /// It is not a name.
    Invalid,
    /// Nothing has it.
    Unknown,
    /// Nobody knows just now.
    Later,
    /// The guest may not know.
    Denied,
}

/// A port that a socket is bound to, for as long as this lives.
pub trait Port: Send + Sync {
    /// Its address, with the port that it got.
    fn local(&self) -> SocketAddr;
    /// Takes connections from now on; `backlog` of them may wait.
    fn listen(&self, backlog: usize);
    /// Ready when a connection waits.
    fn poll_acceptable(&self, cx: &Context<'_>) -> Poll<()>;
    /// The connection that has waited longest.
    fn accept(&self) -> Option<Arc<dyn Stream>>;
}

/// A connection. It is closed when the last who has it drops it.
pub trait Stream: Send + Sync {
    /// The address of this end.
    fn local(&self) -> SocketAddr;
    /// The address of the other end.
    fn peer(&self) -> SocketAddr;
    /// Ready when [`Stream::read`] has something to say.
    fn poll_readable(&self, cx: &Context<'_>) -> Poll<()>;
    /// At most `max` bytes; none if there are none now, `None` when no more come.
    ///
    /// # Errors
    /// `ConnectionReset`.
    fn read(&self, max: usize) -> io::Result<Option<Bytes>>;
    /// Reads no more.
    fn stop(&self);
    /// Ready when there is room to write, or when there never will be.
    fn poll_writable(&self, cx: &Context<'_>) -> Poll<()>;
    /// Bytes that may be written now.
    ///
    /// # Errors
    /// `BrokenPipe` when the other side reads no more.
    fn room(&self) -> io::Result<usize>;
    /// Writes no more bytes than there was room for.
    ///
    /// # Errors
    /// As [`Stream::room`].
    fn write(&self, bytes: Bytes) -> io::Result<()>;
    /// Writes no more.
    fn finish(&self);
}

/// A socket for datagrams, bound for as long as this lives.
pub trait Datagrams: Send + Sync {
    /// Its address, with the port that it got.
    fn local(&self) -> SocketAddr;
    /// Ready when a datagram waits.
    fn poll_receivable(&self, cx: &Context<'_>) -> Poll<()>;
    /// The datagram that has waited longest, and who sent it.
    fn receive(&self) -> Option<(SocketAddr, Bytes)>;
    /// Sends one, which may be lost.
    ///
    /// # Errors
    /// Where it may not go, or is too large.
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
    fn socket(&self) -> io::Result<Place> {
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
