//! `wasi:sockets` 0.2: datagrams.

use super::p2::{family, trap};
use super::udp::{DatagramChannel, UdpSocket};
use super::{SocketsView, options};
use async_trait::async_trait;
use std::future::poll_fn;
use std::net::SocketAddr;
use wasmtime::component::Resource;
use wasmtime_wasi::p2::bindings::sockets::network::{
    ErrorCode, IpAddressFamily, IpSocketAddress, Network,
};
use wasmtime_wasi::p2::bindings::sockets::{udp, udp_create_socket};
use wasmtime_wasi::p2::{DynPollable, Pollable, SocketError, SocketResult, subscribe};

/// Datagrams that a guest may send or gets with one call.
const AT_ONCE: usize = 16;
/// Bytes of datagrams after which no more are added to one call's result.
const AT_ONCE_BYTES: usize = 64 << 10;

type Socket = Resource<udp::UdpSocket>;

/// The incoming datagram stream.
struct Incoming(DatagramChannel);

/// The outgoing datagram stream.
struct Outgoing {
    talk: DatagramChannel,
    /// Datagrams that the guest was told it may send.
    permitted: usize,
}

impl SocketsView<'_> {
    fn udp(&mut self, socket: &Socket) -> SocketResult<&mut UdpSocket> {
        self.get(socket).map_err(trap)
    }
}

impl udp_create_socket::Host for SocketsView<'_> {
    async fn create_udp_socket(&mut self, family: IpAddressFamily) -> SocketResult<Socket> {
        let ipv6 = matches!(family, IpAddressFamily::Ipv6);
        let socket = UdpSocket::new(&*self.sockets.net, ipv6)?;
        self.keep(socket).map_err(trap)
    }
}

impl udp::Host for SocketsView<'_> {}

impl udp::HostUdpSocket for SocketsView<'_> {
    async fn start_bind(
        &mut self,
        socket: Socket,
        network: Resource<Network>,
        at: IpSocketAddress,
    ) -> SocketResult<()> {
        self.table.get(&network)?;
        let net = self.sockets.net.clone();
        let socket = self.udp(&socket)?;
        if socket.binding {
            return Err(ErrorCode::ConcurrencyConflict.into());
        }
        socket.bind(&*net, at.into())?;
        socket.binding = true;
        Ok(())
    }

    fn finish_bind(&mut self, socket: Socket) -> SocketResult<()> {
        match std::mem::take(&mut self.udp(&socket)?.binding) {
            true => Ok(()),
            false => Err(ErrorCode::NotInProgress.into()),
        }
    }

    async fn stream(
        &mut self,
        socket: Socket,
        peer: Option<IpSocketAddress>,
    ) -> SocketResult<(
        Resource<udp::IncomingDatagramStream>,
        Resource<udp::OutgoingDatagramStream>,
    )> {
        let mut children = self.table.iter_children(&socket)?;
        if children.any(|child| child.is::<Incoming>() || child.is::<Outgoing>()) {
            let why = "the socket's streams must be dropped before it gets new ones";
            return Err(SocketError::trap(wasmtime::format_err!("{why}")));
        }
        drop(children);
        let udp = self.udp(&socket)?;
        // WASI 0.2 requires the socket to be bound first.
        udp.local()?;
        udp.connect(peer.map(SocketAddr::from))?;
        let talk = udp.talk()?;
        let incoming = self.table.push_child(Incoming(talk.clone()), &socket)?;
        let outgoing = Outgoing { talk, permitted: 0 };
        let outgoing = self.table.push_child(outgoing, &socket)?;
        Ok((
            Resource::new_own(incoming.rep()),
            Resource::new_own(outgoing.rep()),
        ))
    }

    fn local_address(&mut self, socket: Socket) -> SocketResult<IpSocketAddress> {
        Ok(self.udp(&socket)?.local()?.into())
    }

    fn remote_address(&mut self, socket: Socket) -> SocketResult<IpSocketAddress> {
        Ok(self.udp(&socket)?.peer()?.into())
    }

    fn address_family(&mut self, socket: Socket) -> wasmtime::Result<IpAddressFamily> {
        Ok(family(self.get::<UdpSocket, _>(&socket)?.ipv6))
    }

    fn unicast_hop_limit(&mut self, socket: Socket) -> SocketResult<u8> {
        Ok(self.udp(&socket)?.options.hop_limit)
    }

    fn set_unicast_hop_limit(&mut self, socket: Socket, value: u8) -> SocketResult<()> {
        Ok(options::set(
            &mut self.udp(&socket)?.options.hop_limit,
            value,
        )?)
    }

    fn receive_buffer_size(&mut self, socket: Socket) -> SocketResult<u64> {
        Ok(self.udp(&socket)?.options.receive_buffer)
    }

    fn set_receive_buffer_size(&mut self, socket: Socket, value: u64) -> SocketResult<()> {
        Ok(options::set(
            &mut self.udp(&socket)?.options.receive_buffer,
            value,
        )?)
    }

    fn send_buffer_size(&mut self, socket: Socket) -> SocketResult<u64> {
        Ok(self.udp(&socket)?.options.send_buffer)
    }

    fn set_send_buffer_size(&mut self, socket: Socket, value: u64) -> SocketResult<()> {
        Ok(options::set(
            &mut self.udp(&socket)?.options.send_buffer,
            value,
        )?)
    }

    fn subscribe(&mut self, socket: Socket) -> wasmtime::Result<Resource<DynPollable>> {
        subscribe(self.table, super::ours::<UdpSocket, _>(&socket))
    }

    fn drop(&mut self, socket: Socket) -> wasmtime::Result<()> {
        self.close::<UdpSocket, _>(&socket)
    }
}

#[async_trait]
impl Pollable for UdpSocket {
    /// Always ready: no operation on the socket itself blocks.
    async fn ready(&mut self) {}
}

impl udp::HostIncomingDatagramStream for SocketsView<'_> {
    fn receive(
        &mut self,
        stream: Resource<udp::IncomingDatagramStream>,
        most: u64,
    ) -> SocketResult<Vec<udp::IncomingDatagram>> {
        let incoming: &mut Incoming = self.get(&stream).map_err(trap)?;
        let most = usize::try_from(most).unwrap_or(usize::MAX).min(AT_ONCE);
        if most > 0 {
            incoming.0.check_error()?;
        }
        let mut datagrams = Vec::new();
        let mut bytes = 0;
        while datagrams.len() < most
            && bytes < AT_ONCE_BYTES
            && let Some((from, data)) = incoming.0.receive()
        {
            bytes += data.len();
            datagrams.push(udp::IncomingDatagram {
                data: data.into(),
                remote_address: from.into(),
            });
        }
        Ok(datagrams)
    }

    fn subscribe(
        &mut self,
        stream: Resource<udp::IncomingDatagramStream>,
    ) -> wasmtime::Result<Resource<DynPollable>> {
        subscribe(self.table, super::ours::<Incoming, _>(&stream))
    }

    fn drop(&mut self, stream: Resource<udp::IncomingDatagramStream>) -> wasmtime::Result<()> {
        self.table
            .delete(Resource::<Incoming>::new_own(stream.rep()))?;
        Ok(())
    }
}

#[async_trait]
impl Pollable for Incoming {
    async fn ready(&mut self) {
        poll_fn(|cx| self.0.poll_ready(cx)).await;
    }
}

impl udp::HostOutgoingDatagramStream for SocketsView<'_> {
    fn check_send(&mut self, stream: Resource<udp::OutgoingDatagramStream>) -> SocketResult<u64> {
        let outgoing: &mut Outgoing = self.get(&stream).map_err(trap)?;
        outgoing.permitted = AT_ONCE;
        Ok(AT_ONCE as u64)
    }

    fn send(
        &mut self,
        stream: Resource<udp::OutgoingDatagramStream>,
        datagrams: Vec<udp::OutgoingDatagram>,
    ) -> SocketResult<u64> {
        let outgoing: &mut Outgoing = self.get(&stream).map_err(trap)?;
        if datagrams.len() > std::mem::take(&mut outgoing.permitted) {
            let why = "more datagrams than check-send has permitted";
            return Err(SocketError::trap(wasmtime::format_err!("{why}")));
        }
        let mut sent = 0;
        for datagram in datagrams {
            let to = datagram.remote_address.map(SocketAddr::from);
            match outgoing.talk.send(to, datagram.data.into()) {
                Ok(()) => sent += 1,
                // The next call starts with this datagram and reports the error.
                Err(_) if sent > 0 => break,
                Err(why) => return Err(why.into()),
            }
        }
        Ok(sent)
    }

    fn subscribe(
        &mut self,
        stream: Resource<udp::OutgoingDatagramStream>,
    ) -> wasmtime::Result<Resource<DynPollable>> {
        subscribe(self.table, super::ours::<Outgoing, _>(&stream))
    }

    async fn drop(
        &mut self,
        stream: Resource<udp::OutgoingDatagramStream>,
    ) -> wasmtime::Result<()> {
        self.table
            .delete(Resource::<Outgoing>::new_own(stream.rep()))?;
        Ok(())
    }
}

#[async_trait]
impl Pollable for Outgoing {
    /// Always ready: datagrams are sent immediately or dropped.
    async fn ready(&mut self) {}
}
