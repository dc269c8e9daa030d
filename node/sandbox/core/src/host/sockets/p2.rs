//! `wasi:sockets` 0.2: TCP and name lookup.
//!
//! Operations have a start call and a finish call, with polling in between. Among the TCP
//! operations, only connecting takes time.

use super::net::NameError;
use super::operation::Operation;
use super::streams::{Incoming, Outgoing};
use super::tcp::{Listener, Step, TcpSocket};
use super::{SocketsView, normalize_name, options};
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::task::{Poll, Waker};
use std::vec::IntoIter;
use wasmtime::component::Resource;
use wasmtime_wasi::p2::bindings::sockets::ip_name_lookup::{self, ResolveAddressStream};
use wasmtime_wasi::p2::bindings::sockets::network::{
    self, ErrorCode, IpAddress, IpAddressFamily, IpSocketAddress, Network,
};
use wasmtime_wasi::p2::bindings::sockets::tcp::{self, ShutdownType};
use wasmtime_wasi::p2::bindings::sockets::tcp_create_socket;
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, DynPollable, Pollable, SocketError, SocketResult, subscribe,
};

type Socket = Resource<tcp::TcpSocket>;

pub(super) fn family(ipv6: bool) -> IpAddressFamily {
    match ipv6 {
        true => IpAddressFamily::Ipv6,
        false => IpAddressFamily::Ipv4,
    }
}

pub(super) fn trap(error: wasmtime::Error) -> SocketError {
    SocketError::trap(error)
}

impl SocketsView<'_> {
    fn tcp(&mut self, socket: &Socket) -> SocketResult<&mut TcpSocket> {
        self.get(socket).map_err(trap)
    }

    /// Looks up a socket that has no operation in progress.
    fn idle(&mut self, socket: &Socket) -> SocketResult<&mut TcpSocket> {
        let socket = self.tcp(socket)?;
        match socket.step {
            Some(_) => Err(ErrorCode::ConcurrencyConflict.into()),
            None => Ok(socket),
        }
    }

    fn finish(&mut self, socket: &Socket, step: Step) -> SocketResult<()> {
        let socket = self.tcp(socket)?;
        if socket.step != Some(step) {
            return Err(ErrorCode::NotInProgress.into());
        }
        socket.step = None;
        Ok(())
    }

    /// The two streams of a connection.
    fn streams(
        &mut self,
        socket: &Socket,
    ) -> SocketResult<(Resource<DynInputStream>, Resource<DynOutputStream>)> {
        let tcp = self.tcp(socket)?;
        let incoming: DynInputStream = Box::new(Incoming(tcp.reader()?));
        let outgoing: DynOutputStream = Box::new(Outgoing::new(tcp.writer()?));
        Ok((
            self.table.push_child(incoming, socket)?,
            self.table.push_child(outgoing, socket)?,
        ))
    }
}

impl network::HostNetwork for SocketsView<'_> {
    fn drop(&mut self, network: Resource<Network>) -> wasmtime::Result<()> {
        self.table.delete(network)?;
        Ok(())
    }
}

impl network::Host for SocketsView<'_> {
    fn convert_error_code(&mut self, error: SocketError) -> wasmtime::Result<ErrorCode> {
        error.downcast()
    }

    fn network_error_code(
        &mut self,
        error: Resource<wasmtime::Error>,
    ) -> wasmtime::Result<Option<ErrorCode>> {
        let error = self.table.get(&error)?;
        Ok(error.downcast_ref::<io::Error>().map(ErrorCode::from))
    }
}

impl tcp_create_socket::Host for SocketsView<'_> {
    fn create_tcp_socket(&mut self, family: IpAddressFamily) -> SocketResult<Socket> {
        let ipv6 = matches!(family, IpAddressFamily::Ipv6);
        let socket = TcpSocket::new(&*self.sockets.net, ipv6)?;
        self.keep(socket).map_err(trap)
    }
}

impl tcp::Host for SocketsView<'_> {}

impl tcp::HostTcpSocket for SocketsView<'_> {
    async fn start_bind(
        &mut self,
        socket: Socket,
        network: Resource<Network>,
        at: IpSocketAddress,
    ) -> SocketResult<()> {
        self.table.get(&network)?;
        let net = self.sockets.net.clone();
        let socket = self.idle(&socket)?;
        socket.bind(&*net, at.into())?;
        socket.step = Some(Step::Bind);
        Ok(())
    }

    fn finish_bind(&mut self, socket: Socket) -> SocketResult<()> {
        self.finish(&socket, Step::Bind)
    }

    fn start_connect(
        &mut self,
        socket: Socket,
        network: Resource<Network>,
        to: IpSocketAddress,
    ) -> SocketResult<()> {
        self.table.get(&network)?;
        let net = self.sockets.net.clone();
        let socket = self.idle(&socket)?;
        socket.start_connect(&*net, to.into())?;
        socket.step = Some(Step::Connect);
        Ok(())
    }

    fn finish_connect(
        &mut self,
        socket: Socket,
    ) -> SocketResult<(Resource<DynInputStream>, Resource<DynOutputStream>)> {
        let tcp = self.tcp(&socket)?;
        if tcp.step != Some(Step::Connect) {
            return Err(ErrorCode::NotInProgress.into());
        }
        let Poll::Ready(connected) = tcp.poll_connected(None) else {
            return Err(ErrorCode::WouldBlock.into());
        };
        tcp.step = None;
        connected?;
        self.streams(&socket)
    }

    async fn start_listen(&mut self, socket: Socket) -> SocketResult<()> {
        let net = self.sockets.net.clone();
        let socket = self.idle(&socket)?;
        if !socket.is_bound() {
            return Err(ErrorCode::InvalidState.into());
        }
        let listener = socket.listen(&*net)?;
        socket.step = Some(Step::Listen);
        self.record_listen(&listener);
        Ok(())
    }

    fn finish_listen(&mut self, socket: Socket) -> SocketResult<()> {
        self.finish(&socket, Step::Listen)
    }

    fn accept(
        &mut self,
        socket: Socket,
    ) -> SocketResult<(Socket, Resource<DynInputStream>, Resource<DynOutputStream>)> {
        let net = self.sockets.net.clone();
        let listener = self.tcp(&socket)?.listener();
        let listener = listener.ok_or(ErrorCode::InvalidState)?;
        let accepted = listener.accept(&*net)?.ok_or(ErrorCode::WouldBlock)?;
        let socket: Socket = self.keep(accepted).map_err(trap)?;
        let (incoming, outgoing) = self.streams(&socket)?;
        Ok((socket, incoming, outgoing))
    }

    fn local_address(&mut self, socket: Socket) -> SocketResult<IpSocketAddress> {
        Ok(self.tcp(&socket)?.local()?.into())
    }

    fn remote_address(&mut self, socket: Socket) -> SocketResult<IpSocketAddress> {
        Ok(self.tcp(&socket)?.peer()?.into())
    }

    fn is_listening(&mut self, socket: Socket) -> wasmtime::Result<bool> {
        Ok(self.get::<TcpSocket, _>(&socket)?.listener().is_some())
    }

    fn address_family(&mut self, socket: Socket) -> wasmtime::Result<IpAddressFamily> {
        Ok(family(self.get::<TcpSocket, _>(&socket)?.ipv6))
    }

    fn set_listen_backlog_size(&mut self, socket: Socket, size: u64) -> SocketResult<()> {
        Ok(self.tcp(&socket)?.set_backlog(size)?)
    }

    fn keep_alive_enabled(&mut self, socket: Socket) -> SocketResult<bool> {
        Ok(self.tcp(&socket)?.options.keep_alive)
    }

    fn set_keep_alive_enabled(&mut self, socket: Socket, value: bool) -> SocketResult<()> {
        self.tcp(&socket)?.options.keep_alive = value;
        Ok(())
    }

    fn keep_alive_idle_time(&mut self, socket: Socket) -> SocketResult<u64> {
        Ok(self.tcp(&socket)?.options.idle_time)
    }

    fn set_keep_alive_idle_time(&mut self, socket: Socket, value: u64) -> SocketResult<()> {
        Ok(options::set(
            &mut self.tcp(&socket)?.options.idle_time,
            value,
        )?)
    }

    fn keep_alive_interval(&mut self, socket: Socket) -> SocketResult<u64> {
        Ok(self.tcp(&socket)?.options.interval)
    }

    fn set_keep_alive_interval(&mut self, socket: Socket, value: u64) -> SocketResult<()> {
        Ok(options::set(
            &mut self.tcp(&socket)?.options.interval,
            value,
        )?)
    }

    fn keep_alive_count(&mut self, socket: Socket) -> SocketResult<u32> {
        Ok(self.tcp(&socket)?.options.count)
    }

    fn set_keep_alive_count(&mut self, socket: Socket, value: u32) -> SocketResult<()> {
        Ok(options::set(&mut self.tcp(&socket)?.options.count, value)?)
    }

    fn hop_limit(&mut self, socket: Socket) -> SocketResult<u8> {
        Ok(self.tcp(&socket)?.options.hop_limit)
    }

    fn set_hop_limit(&mut self, socket: Socket, value: u8) -> SocketResult<()> {
        Ok(options::set(
            &mut self.tcp(&socket)?.options.hop_limit,
            value,
        )?)
    }

    fn receive_buffer_size(&mut self, socket: Socket) -> SocketResult<u64> {
        Ok(self.tcp(&socket)?.options.receive_buffer)
    }

    fn set_receive_buffer_size(&mut self, socket: Socket, value: u64) -> SocketResult<()> {
        Ok(options::set(
            &mut self.tcp(&socket)?.options.receive_buffer,
            value,
        )?)
    }

    fn send_buffer_size(&mut self, socket: Socket) -> SocketResult<u64> {
        Ok(self.tcp(&socket)?.options.send_buffer)
    }

    fn set_send_buffer_size(&mut self, socket: Socket, value: u64) -> SocketResult<()> {
        Ok(options::set(
            &mut self.tcp(&socket)?.options.send_buffer,
            value,
        )?)
    }

    fn subscribe(&mut self, socket: Socket) -> wasmtime::Result<Resource<DynPollable>> {
        subscribe(self.table, super::ours::<TcpSocket, _>(&socket))
    }

    fn shutdown(&mut self, socket: Socket, how: ShutdownType) -> SocketResult<()> {
        let stream = self.tcp(&socket)?.stream()?;
        if matches!(how, ShutdownType::Receive | ShutdownType::Both) {
            stream.stop();
        }
        if matches!(how, ShutdownType::Send | ShutdownType::Both) {
            stream.finish();
        }
        Ok(())
    }

    fn drop(&mut self, socket: Socket) -> wasmtime::Result<()> {
        self.close::<TcpSocket, _>(&socket)
    }
}

#[async_trait::async_trait]
impl Pollable for TcpSocket {
    async fn ready(&mut self) {
        if self.step == Some(Step::Connect) {
            // `finish-connect` reports the result.
            let _ = poll_fn(|cx| self.poll_connected(Some(cx.waker()))).await;
        } else if let (None, Some(listener)) = (self.step, self.listener()) {
            ready(&listener).await;
        }
    }
}

async fn ready(listener: &Listener) {
    poll_fn(|cx| listener.poll_ready(cx)).await;
}

/// The state of a name lookup.
enum Lookup {
    Asking(Operation<Result<Vec<IpAddr>, NameError>>),
    Found(IntoIter<IpAddr>),
    Failed(NameError),
}

impl Lookup {
    fn poll(&mut self, waiter: Option<&Waker>) -> Poll<()> {
        if let Self::Asking(asking) = self {
            *self = match std::task::ready!(asking.poll(waiter)) {
                Ok(found) => Self::Found(found.into_iter()),
                Err(why) => Self::Failed(why),
            };
        }
        Poll::Ready(())
    }
}

#[async_trait::async_trait]
impl Pollable for Lookup {
    async fn ready(&mut self) {
        poll_fn(|cx| self.poll(Some(cx.waker()))).await;
    }
}

fn name_error(error: NameError) -> ErrorCode {
    match error {
        NameError::Invalid => ErrorCode::InvalidArgument,
        NameError::Unknown => ErrorCode::NameUnresolvable,
        NameError::Later => ErrorCode::TemporaryResolverFailure,
        NameError::Denied => ErrorCode::AccessDenied,
    }
}

impl ip_name_lookup::Host for SocketsView<'_> {
    fn resolve_addresses(
        &mut self,
        network: Resource<Network>,
        name: String,
    ) -> SocketResult<Resource<ResolveAddressStream>> {
        self.table.get(&network)?;
        let name = normalize_name(&name).map_err(name_error)?;
        let lookup = Lookup::Asking(Operation::new(self.sockets.net.lookup(name)));
        let kept = self.table.push(lookup)?;
        Ok(Resource::new_own(kept.rep()))
    }
}

impl ip_name_lookup::HostResolveAddressStream for SocketsView<'_> {
    fn resolve_next_address(
        &mut self,
        stream: Resource<ResolveAddressStream>,
    ) -> SocketResult<Option<IpAddress>> {
        let lookup: &mut Lookup = self.get(&stream).map_err(trap)?;
        if lookup.poll(None).is_pending() {
            return Err(ErrorCode::WouldBlock.into());
        }
        match lookup {
            Lookup::Found(found) => Ok(found.next().map(IpAddress::from)),
            Lookup::Failed(why) => Err(name_error(*why).into()),
            Lookup::Asking(_) => Err(ErrorCode::WouldBlock.into()),
        }
    }

    fn subscribe(
        &mut self,
        stream: Resource<ResolveAddressStream>,
    ) -> wasmtime::Result<Resource<DynPollable>> {
        subscribe(self.table, super::ours::<Lookup, _>(&stream))
    }

    fn drop(&mut self, stream: Resource<ResolveAddressStream>) -> wasmtime::Result<()> {
        self.table
            .delete(Resource::<Lookup>::new_own(stream.rep()))?;
        Ok(())
    }
}
