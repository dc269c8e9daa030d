//! A UDP socket. It is bound on first use, and may be connected to one peer.

use super::net::{Datagrams, SocketPermit, Sockets};
use super::options::Options;
use super::{INVALID_STATE, check_remote, errno, fits, shown};
use bytes::Bytes;
use rustix::io::Errno;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

/// A UDP socket for any version of WASI.
pub(super) struct UdpSocket {
    port: Option<Arc<dyn Datagrams>>,
    peer: Option<SocketAddr>,
    pub(super) ipv6: bool,
    pub(super) options: Options,
    /// A guest of WASI 0.2 has begun to bind it.
    pub(super) binding: bool,
    _permit: SocketPermit,
}

impl UdpSocket {
    pub(super) fn new(net: &dyn Sockets, ipv6: bool) -> Result<Self, Errno> {
        Ok(Self {
            port: None,
            peer: None,
            ipv6,
            options: Options::default(),
            binding: false,
            _permit: net.socket().map_err(|error| errno(&error))?,
        })
    }

    pub(super) fn bind(&mut self, net: &dyn Sockets, at: SocketAddr) -> Result<(), Errno> {
        if self.port.is_some() {
            return Err(INVALID_STATE);
        }
        if !fits(self.ipv6, at.ip()) {
            return Err(Errno::INVAL);
        }
        let port = net.bind_datagrams(at).map_err(|error| errno(&error))?;
        self.port = Some(port);
        Ok(())
    }

    /// Binds the socket to a free port unless it is bound.
    pub(super) fn ensure_bound(&mut self, net: &dyn Sockets) -> Result<(), Errno> {
        if self.port.is_some() {
            return Ok(());
        }
        let any: IpAddr = match self.ipv6 {
            true => Ipv6Addr::UNSPECIFIED.into(),
            false => Ipv4Addr::UNSPECIFIED.into(),
        };
        self.bind(net, SocketAddr::new(any, 0))
    }

    /// Sets or clears the peer.
    pub(super) fn connect(&mut self, peer: Option<SocketAddr>) -> Result<(), Errno> {
        if let Some(peer) = peer {
            check_remote(self.ipv6, peer)?;
        }
        self.port.as_ref().ok_or(INVALID_STATE)?.connect(peer);
        self.peer = peer;
        Ok(())
    }

    pub(super) fn peer(&self) -> Result<SocketAddr, Errno> {
        self.peer.ok_or(Errno::NOTCONN)
    }

    pub(super) fn local(&self) -> Result<SocketAddr, Errno> {
        self.port
            .as_ref()
            .filter(|_| !self.binding)
            .map(|port| shown(self.ipv6, port.local()))
            .ok_or(Errno::NOTCONN)
    }

    /// A handle for sending and receiving, with the current peer.
    pub(super) fn talk(&self) -> Result<DatagramChannel, Errno> {
        Ok(DatagramChannel {
            port: self.port.clone().ok_or(Errno::NOTCONN)?,
            peer: self.peer,
            ipv6: self.ipv6,
        })
    }
}

/// Sends and receives datagrams. Keeps the port bound.
#[derive(Clone)]
pub(super) struct DatagramChannel {
    port: Arc<dyn Datagrams>,
    peer: Option<SocketAddr>,
    ipv6: bool,
}

impl DatagramChannel {
    pub(super) fn send(&self, to: Option<SocketAddr>, bytes: Bytes) -> Result<(), Errno> {
        let to = match (to, self.peer) {
            (Some(to), Some(peer)) if to != peer => return Err(Errno::INVAL),
            (Some(to), _) => to,
            (None, Some(peer)) => peer,
            // EDESTADDRREQ
            (None, None) => return Err(Errno::INVAL),
        };
        if to.is_ipv6() != self.ipv6 {
            return Err(Errno::INVAL);
        }
        // Replies to IPv4 clients have IPv4-mapped addresses.
        let to = SocketAddr::new(to.ip().to_canonical(), to.port());
        check_remote(to.is_ipv6(), to)?;
        self.check_error()?;
        self.port.send(to, bytes).map_err(|error| errno(&error))
    }

    /// Reports a pending error once.
    pub(super) fn check_error(&self) -> Result<(), Errno> {
        self.port
            .take_error()
            .map_or(Ok(()), |error| Err(errno(&error)))
    }

    pub(super) fn poll_ready(&self, cx: &Context<'_>) -> Poll<()> {
        self.port.poll_receivable(cx)
    }

    /// The next datagram; what others than the peer have sent is dropped.
    pub(super) fn receive(&self) -> Option<(SocketAddr, Bytes)> {
        loop {
            let (from, bytes) = self.port.receive()?;
            let from = shown(self.ipv6, from);
            if self.peer.is_none_or(|peer| peer == from) {
                return Some((from, bytes));
            }
        }
    }
}
