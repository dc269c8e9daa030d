//! `wasi:sockets` 0.2 and 0.3, over the container's [`Sockets`].
//!
//! The bindings are wasmtime's. Its implementation would use the host's sockets and ports, so this
//! module replaces it in the linker. Handles are plain indices into one table: a `tcp-socket` of
//! the interface refers to a [`TcpSocket`] of this module.
//!
//! - [`net`] defines the network that sockets need.
//! - [`tcp`] and [`udp`] implement sockets for any version of WASI; [`p2`] and [`p3`] adapt them to
//!   guests.
//!
//! Core modules (WASI 0.1) have no call that opens a socket, so they have none.

mod names;
mod net;
mod operation;
mod options;
mod p2;
pub(super) mod p2_2023;
mod p2_udp;
mod p3;
mod streams;
mod tcp;
mod udp;

pub(crate) use names::normalize_name;
pub use net::{Datagrams, NameError, NoSockets, Port, SocketPermit, Sockets, Stream};

/// The former name of [`SocketPermit`].
#[deprecated(since = "0.2.0", note = "renamed to `SocketPermit`")]
pub type Place = SocketPermit;

use super::wasi::link_p2;
use crate::process::Process;
use crate::state::Guest;
use rustix::io::Errno;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use wasmtime::component::{HasData, Linker, Resource, ResourceTable};
use wasmtime_wasi::{p2 as wasi_p2, p3 as wasi_p3};

/// Handles that a guest needs for one connection: the socket, its two streams, and a pollable for
/// each. Every socket raises the sandbox's handle limit by this much.
const HANDLES_PER_SOCKET: usize = 6;

/// The handles for all sockets that the network allows a pod.
pub(crate) const SOCKET_HANDLES_MAX: usize = 8_192 * HANDLES_PER_SOCKET;

/// Reaches the guest as `invalid-state`.
const INVALID_STATE: Errno = Errno::ISCONN;

/// A sandbox's socket state.
pub(crate) struct GuestSockets {
    pub(crate) net: Arc<dyn Sockets>,
    pub(crate) open: usize,
}

/// A guest's view of it.
pub(crate) struct SocketsView<'a> {
    sockets: &'a mut GuestSockets,
    table: &'a mut ResourceTable,
    process: Option<&'a Process>,
    /// Handles that the sandbox may have without sockets.
    handles_max: usize,
}

impl<'a> SocketsView<'a> {
    pub(crate) fn net(&self) -> &dyn Sockets {
        &*self.sockets.net
    }

    pub(crate) fn new(
        sockets: &'a mut GuestSockets,
        table: &'a mut ResourceTable,
        process: Option<&'a Process>,
        handles_max: usize,
    ) -> Self {
        Self {
            sockets,
            table,
            process,
            handles_max,
        }
    }

    fn record_listen(&self, listener: &tcp::Listener) {
        if let Some(process) = self.process {
            process.record_listen(listener.port());
        }
    }

    /// Sets the number of open sockets, and adjusts the handle limit.
    pub(crate) fn count(&mut self, open: usize) {
        self.sockets.open = open;
        let more = open.saturating_mul(HANDLES_PER_SOCKET);
        self.table.set_max_capacity(self.handles_max + more);
    }

    /// Adds a socket to the table.
    fn keep<T: Send + 'static, R: 'static>(&mut self, socket: T) -> wasmtime::Result<Resource<R>> {
        self.count(self.sockets.open + 1);
        let kept = self.table.push(socket)?;
        Ok(Resource::new_own(kept.rep()))
    }

    /// Drops a socket, which closes it.
    fn close<T: Send + 'static, R: 'static>(
        &mut self,
        socket: &Resource<R>,
    ) -> wasmtime::Result<()> {
        drop(self.table.delete(Resource::<T>::new_own(socket.rep()))?);
        self.count(self.sockets.open.saturating_sub(1));
        Ok(())
    }

    /// Looks up the socket behind a handle.
    fn get<T: Send + 'static, R: 'static>(
        &mut self,
        handle: &Resource<R>,
    ) -> wasmtime::Result<&mut T> {
        Ok(self.table.get_mut(&ours(handle))?)
    }
}

/// Casts a handle to the type that is stored in the table.
fn ours<T: 'static, R: 'static>(handle: &Resource<R>) -> Resource<T> {
    Resource::new_borrow(handle.rep())
}

/// Selects the socket state from a [`Guest`], for the linker.
pub(crate) struct HasSockets;

impl HasData for HasSockets {
    type Data<'a> = SocketsView<'a>;
}

/// Replaces wasmtime's socket functions in the linker.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    use wasi_p2::bindings as p2;
    use wasi_p3::bindings::sockets as p3;
    let view = Guest::socket_view;
    linker.allow_shadowing(true);
    link_p2!(linker, HasSockets, view, p2::sockets: tcp tcp_create_socket udp udp_create_socket ip_name_lookup);
    p3::types::add_to_linker::<Guest, HasSockets>(linker, view)?;
    p3::ip_name_lookup::add_to_linker::<Guest, HasSockets>(linker, view)?;
    linker.allow_shadowing(false);
    Ok(())
}

/// Converts an I/O error to a socket error number.
fn errno(error: &io::Error) -> Errno {
    if let Some(errno) = Errno::from_io_error(error) {
        return errno;
    }
    match error.kind() {
        ErrorKind::AddrInUse => Errno::ADDRINUSE,
        ErrorKind::AddrNotAvailable => Errno::ADDRNOTAVAIL,
        ErrorKind::BrokenPipe => Errno::PIPE,
        ErrorKind::ConnectionAborted => Errno::CONNABORTED,
        ErrorKind::ConnectionRefused => Errno::CONNREFUSED,
        ErrorKind::ConnectionReset => Errno::CONNRESET,
        ErrorKind::HostUnreachable => Errno::HOSTUNREACH,
        ErrorKind::InvalidInput => Errno::INVAL,
        ErrorKind::NetworkUnreachable => Errno::NETUNREACH,
        ErrorKind::PermissionDenied => Errno::ACCESS,
        ErrorKind::QuotaExceeded => Errno::MFILE,
        ErrorKind::TimedOut => Errno::TIMEDOUT,
        _ => Errno::IO,
    }
}

/// Whether the address belongs to the socket's family. The interface rejects IPv4-mapped IPv6
/// addresses for both families.
fn fits(ipv6: bool, ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(_) => !ipv6,
        IpAddr::V6(ip) => ipv6 && ip.to_ipv4_mapped().is_none(),
    }
}

/// A peer's address as a socket of this family reports it. A listener on `[::]` also accepts IPv4
/// clients, as on Linux. Guests expect those as IPv4-mapped addresses, and some abort otherwise.
fn shown(ipv6: bool, address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) if ipv6 => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        _ => address,
    }
}

/// Checks the address of a peer.
fn check_remote(ipv6: bool, to: SocketAddr) -> Result<(), Errno> {
    match !fits(ipv6, to.ip()) || to.ip().is_unspecified() || to.port() == 0 {
        true => Err(Errno::INVAL),
        false => Ok(()),
    }
}

/// Both addresses of a TCP connection must be unicast.
fn check_unicast(address: SocketAddr) -> Result<(), Errno> {
    match address.ip().is_multicast() || address.ip() == Ipv4Addr::BROADCAST {
        true => Err(Errno::INVAL),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_shown_as_the_socket_has_them() {
        for (ipv6, address, expect) in [
            (false, "10.128.0.2:80", "10.128.0.2:80"),
            (true, "10.128.0.2:80", "[::ffff:10.128.0.2]:80"),
            (true, "[::1]:80", "[::1]:80"),
        ] {
            let shown = shown(ipv6, address.parse().expect("an address"));
            assert_eq!(shown.to_string(), expect, "{address}, IPv6: {ipv6}");
        }
    }

    #[test]
    fn only_somebodys_address_can_be_talked_to() {
        for (ipv6, to, expect) in [
            (false, "10.128.0.2:80", true),
            (false, "10.128.0.2:0", false),
            (false, "0.0.0.0:80", false),
            (false, "224.0.0.1:80", false),
            (false, "255.255.255.255:80", false),
            (false, "[::1]:80", false),
            (true, "[::1]:80", true),
            (true, "[::ffff:10.0.0.1]:80", false),
            (true, "[ff02::1]:80", false),
            (true, "10.128.0.2:80", false),
        ] {
            let to = to.parse().expect("an address");
            assert_eq!(
                check_remote(ipv6, to).and(check_unicast(to)).is_ok(),
                expect,
                "{to}, IPv6: {ipv6}"
            );
        }
    }
}
