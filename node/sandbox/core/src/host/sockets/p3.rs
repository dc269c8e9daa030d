//! `wasi:sockets` 0.3, with asynchronous calls and streams.

use super::net::{NameError, SocketPermit, Stream};
use super::tcp::{Listener, TcpSocket};
use super::udp::UdpSocket;
use super::{HasSockets, SocketsView, errno, normalize_name, options};
use bytes::Bytes;
use rustix::io::Errno;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::oneshot;
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Access, Accessor, Destination, FutureReader, Resource, Source, StreamConsumer, StreamProducer,
    StreamReader, StreamResult,
};
use wasmtime_wasi::p3::bindings::sockets::{ip_name_lookup, types};
use wasmtime_wasi::p3::sockets::{SocketError, SocketResult};

type Tcp = Resource<types::TcpSocket>;
type Udp = Resource<types::UdpSocket>;
type Ended = oneshot::Sender<Result<(), types::ErrorCode>>;

/// The read size if the guest does not specify one.
const READ_BYTES: usize = 8 << 10;

fn trap(error: wasmtime::Error) -> SocketError {
    SocketError::trap(error)
}

fn error_code(errno: Errno) -> types::ErrorCode {
    match errno {
        // wasmtime's conversion lacks this one.
        Errno::PIPE => types::ErrorCode::ConnectionBroken,
        other => other.into(),
    }
}

fn code(errno: Errno) -> SocketError {
    error_code(errno).into()
}

fn family(ipv6: bool) -> types::IpAddressFamily {
    match ipv6 {
        true => types::IpAddressFamily::Ipv6,
        false => types::IpAddressFamily::Ipv4,
    }
}

impl SocketsView<'_> {
    fn tcp3(&mut self, socket: &Tcp) -> SocketResult<&mut TcpSocket> {
        self.get(socket).map_err(trap)
    }

    fn udp3(&mut self, socket: &Udp) -> SocketResult<&mut UdpSocket> {
        self.get(socket).map_err(trap)
    }
}

impl types::Host for SocketsView<'_> {
    fn convert_error_code(&mut self, error: SocketError) -> wasmtime::Result<types::ErrorCode> {
        error.downcast()
    }
}

/// The connections that a socket accepts.
struct Accepted<T: 'static> {
    listener: Listener,
    view: for<'a> fn(&'a mut T) -> SocketsView<'a>,
}

impl<T: 'static> StreamProducer<T> for Accepted<T> {
    type Item = Tcp;
    type Buffer = Option<Tcp>;

    fn poll_produce<'a>(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut store: StoreContextMut<'a, T>,
        mut to: Destination<'a, Self::Item, Self::Buffer>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        if self.listener.poll_ready(cx).is_pending() {
            return pending(finish);
        }
        // A zero-length read only tests for readiness.
        if to.remaining(&mut store) == Some(0) {
            return Poll::Ready(Ok(StreamResult::Completed));
        }
        let mut view = (self.view)(store.data_mut());
        let net = view.sockets.net.clone();
        match self.listener.accept(&*net) {
            Ok(Some(socket)) => {
                to.set_buffer(Some(view.keep(socket)?));
                Poll::Ready(Ok(StreamResult::Completed))
            }
            refused => {
                if refused.is_err() {
                    // The stream cannot report the socket limit, and later connections may fit
                    // again, so close only this one.
                    self.listener.refuse();
                }
                cx.waker().wake_by_ref();
                pending(finish)
            }
        }
    }
}

fn pending(finish: bool) -> Poll<wasmtime::Result<StreamResult>> {
    match finish {
        true => Poll::Ready(Ok(StreamResult::Cancelled)),
        false => Poll::Pending,
    }
}

/// One direction of a connection, and the channel that reports its end.
struct Half {
    stream: Arc<dyn Stream>,
    reads: bool,
    ended: Option<Ended>,
    /// Streams outlive the socket that they came from.
    _permit: SocketPermit,
}

impl Half {
    fn end(&mut self, result: Result<(), Errno>) -> Poll<wasmtime::Result<StreamResult>> {
        if let Some(ended) = self.ended.take() {
            // Most guests do not wait for the result.
            let _ = ended.send(result.map_err(error_code));
        }
        Poll::Ready(Ok(StreamResult::Dropped))
    }
}

impl Drop for Half {
    fn drop(&mut self) {
        match self.reads {
            true => self.stream.stop(),
            false => self.stream.finish(),
        }
        let _ = self.end(Ok(()));
    }
}

/// The receiving direction.
struct Received(Half);

impl<T> StreamProducer<T> for Received {
    type Item = u8;
    type Buffer = Option<u8>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut store: StoreContextMut<'a, T>,
        to: Destination<'a, Self::Item, Self::Buffer>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let half = &mut self.0;
        if half.stream.poll_readable(cx).is_pending() {
            return pending(finish);
        }
        if to.remaining(&mut store) == Some(0) {
            return Poll::Ready(Ok(StreamResult::Completed));
        }
        let mut to = to.as_direct(store, READ_BYTES);
        match super::streams::read(&*half.stream, to.remaining().len()) {
            Ok(Some(bytes)) if bytes.is_empty() => {
                cx.waker().wake_by_ref();
                pending(finish)
            }
            Ok(Some(bytes)) => {
                to.remaining()[..bytes.len()].copy_from_slice(&bytes);
                to.mark_written(bytes.len());
                Poll::Ready(Ok(StreamResult::Completed))
            }
            Ok(None) => half.end(Ok(())),
            Err(error) => half.end(Err(errno(&error))),
        }
    }
}

/// The sending direction.
struct Sent(Half);

impl<T> StreamConsumer<T> for Sent {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        store: StoreContextMut<T>,
        from: Source<Self::Item>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let half = &mut self.0;
        if half.stream.poll_writable(cx).is_pending() {
            return pending(finish);
        }
        let mut from = from.as_direct(store);
        let bytes = from.remaining();
        if bytes.is_empty() {
            return Poll::Ready(Ok(StreamResult::Completed));
        }
        let written = half.stream.room().and_then(|room| {
            let length = room.min(bytes.len());
            half.stream
                .write(Bytes::copy_from_slice(&bytes[..length]))?;
            Ok(length)
        });
        match written {
            Ok(0) => {
                cx.waker().wake_by_ref();
                pending(finish)
            }
            Ok(length) => {
                from.mark_read(length);
                Poll::Ready(Ok(StreamResult::Completed))
            }
            Err(error) => half.end(Err(errno(&error))),
        }
    }
}

/// The result of a transfer that could not start.
async fn never_began(why: Errno) -> wasmtime::Result<Result<(), types::ErrorCode>> {
    Ok(Err(why.into()))
}

impl<T: Send> types::HostTcpSocketWithStore<T> for HasSockets {
    async fn connect(
        store: &Accessor<T, Self>,
        socket: Tcp,
        to: types::IpSocketAddress,
    ) -> SocketResult<()> {
        store.with(|mut store| {
            let mut view = store.get();
            let net = view.sockets.net.clone();
            let socket = view.tcp3(&socket)?;
            socket.start_connect(&*net, to.into()).map_err(code)
        })?;
        poll_fn(|cx| {
            store.with(|mut store| match store.get().tcp3(&socket) {
                Ok(socket) => socket.poll_connected(Some(cx.waker())).map_err(code),
                Err(gone) => Poll::Ready(Err(gone)),
            })
        })
        .await
    }

    async fn listen(
        mut store: Access<'_, T, Self>,
        socket: Tcp,
    ) -> SocketResult<StreamReader<Tcp>> {
        let view = store.getter();
        let listener = {
            let mut view = store.get();
            let net = view.sockets.net.clone();
            view.tcp3(&socket)?.listen(&*net).map_err(code)?
        };
        store.get().record_listen(&listener);
        StreamReader::new(&mut store, Accepted { listener, view }).map_err(trap)
    }

    fn send(
        mut store: Access<'_, T, Self>,
        socket: Tcp,
        mut data: StreamReader<u8>,
    ) -> wasmtime::Result<FutureReader<Result<(), types::ErrorCode>>> {
        let (stream, place) = {
            let mut view = store.get();
            let socket: &mut TcpSocket = view.get(&socket)?;
            (socket.writer(), socket.place.clone())
        };
        match stream {
            Ok(stream) => {
                let (ended, end) = oneshot::channel();
                let half = Half {
                    stream,
                    reads: false,
                    ended: Some(ended),
                    _permit: place,
                };
                data.pipe(&mut store, Sent(half))?;
                FutureReader::new(&mut store, end)
            }
            Err(why) => {
                data.close(&mut store)?;
                FutureReader::new(&mut store, never_began(why))
            }
        }
    }

    fn receive(
        mut store: Access<'_, T, Self>,
        socket: Tcp,
    ) -> wasmtime::Result<(StreamReader<u8>, FutureReader<Result<(), types::ErrorCode>>)> {
        let (stream, place) = {
            let mut view = store.get();
            let socket: &mut TcpSocket = view.get(&socket)?;
            (socket.reader(), socket.place.clone())
        };
        match stream {
            Ok(stream) => {
                let (ended, end) = oneshot::channel();
                let half = Half {
                    stream,
                    reads: true,
                    ended: Some(ended),
                    _permit: place,
                };
                let data = StreamReader::new(&mut store, Received(half))?;
                Ok((data, FutureReader::new(&mut store, end)?))
            }
            Err(why) => {
                let nothing = StreamReader::new(&mut store, std::iter::empty())?;
                let why = FutureReader::new(&mut store, never_began(why))?;
                Ok((nothing, why))
            }
        }
    }
}

impl types::HostTcpSocket for SocketsView<'_> {
    async fn bind(&mut self, socket: Tcp, at: types::IpSocketAddress) -> SocketResult<()> {
        let net = self.sockets.net.clone();
        self.tcp3(&socket)?.bind(&*net, at.into()).map_err(code)
    }

    fn create(&mut self, family: types::IpAddressFamily) -> SocketResult<Tcp> {
        let ipv6 = matches!(family, types::IpAddressFamily::Ipv6);
        let socket = TcpSocket::new(&*self.sockets.net, ipv6).map_err(code)?;
        self.keep(socket).map_err(trap)
    }

    fn get_local_address(&mut self, socket: Tcp) -> SocketResult<types::IpSocketAddress> {
        Ok(self.tcp3(&socket)?.local().map_err(code)?.into())
    }

    fn get_remote_address(&mut self, socket: Tcp) -> SocketResult<types::IpSocketAddress> {
        Ok(self.tcp3(&socket)?.peer().map_err(code)?.into())
    }

    fn get_is_listening(&mut self, socket: Tcp) -> wasmtime::Result<bool> {
        Ok(self.get::<TcpSocket, _>(&socket)?.listener().is_some())
    }

    fn get_address_family(&mut self, socket: Tcp) -> wasmtime::Result<types::IpAddressFamily> {
        Ok(family(self.get::<TcpSocket, _>(&socket)?.ipv6))
    }

    fn set_listen_backlog_size(&mut self, socket: Tcp, size: u64) -> SocketResult<()> {
        self.tcp3(&socket)?.set_backlog(size).map_err(code)
    }

    fn get_keep_alive_enabled(&mut self, socket: Tcp) -> SocketResult<bool> {
        Ok(self.tcp3(&socket)?.options.keep_alive)
    }

    fn set_keep_alive_enabled(&mut self, socket: Tcp, value: bool) -> SocketResult<()> {
        self.tcp3(&socket)?.options.keep_alive = value;
        Ok(())
    }

    fn get_keep_alive_idle_time(&mut self, socket: Tcp) -> SocketResult<u64> {
        Ok(self.tcp3(&socket)?.options.idle_time)
    }

    fn set_keep_alive_idle_time(&mut self, socket: Tcp, value: u64) -> SocketResult<()> {
        options::set(&mut self.tcp3(&socket)?.options.idle_time, value).map_err(code)
    }

    fn get_keep_alive_interval(&mut self, socket: Tcp) -> SocketResult<u64> {
        Ok(self.tcp3(&socket)?.options.interval)
    }

    fn set_keep_alive_interval(&mut self, socket: Tcp, value: u64) -> SocketResult<()> {
        options::set(&mut self.tcp3(&socket)?.options.interval, value).map_err(code)
    }

    fn get_keep_alive_count(&mut self, socket: Tcp) -> SocketResult<u32> {
        Ok(self.tcp3(&socket)?.options.count)
    }

    fn set_keep_alive_count(&mut self, socket: Tcp, value: u32) -> SocketResult<()> {
        options::set(&mut self.tcp3(&socket)?.options.count, value).map_err(code)
    }

    fn get_hop_limit(&mut self, socket: Tcp) -> SocketResult<u8> {
        Ok(self.tcp3(&socket)?.options.hop_limit)
    }

    fn set_hop_limit(&mut self, socket: Tcp, value: u8) -> SocketResult<()> {
        options::set(&mut self.tcp3(&socket)?.options.hop_limit, value).map_err(code)
    }

    fn get_receive_buffer_size(&mut self, socket: Tcp) -> SocketResult<u64> {
        Ok(self.tcp3(&socket)?.options.receive_buffer)
    }

    fn set_receive_buffer_size(&mut self, socket: Tcp, value: u64) -> SocketResult<()> {
        options::set(&mut self.tcp3(&socket)?.options.receive_buffer, value).map_err(code)
    }

    fn get_send_buffer_size(&mut self, socket: Tcp) -> SocketResult<u64> {
        Ok(self.tcp3(&socket)?.options.send_buffer)
    }

    fn set_send_buffer_size(&mut self, socket: Tcp, value: u64) -> SocketResult<()> {
        options::set(&mut self.tcp3(&socket)?.options.send_buffer, value).map_err(code)
    }

    fn drop(&mut self, socket: Tcp) -> wasmtime::Result<()> {
        self.close::<TcpSocket, _>(&socket)
    }
}

impl<T> types::HostUdpSocketWithStore<T> for HasSockets {
    async fn send(
        store: &Accessor<T, Self>,
        socket: Udp,
        data: Vec<u8>,
        to: Option<types::IpSocketAddress>,
    ) -> SocketResult<()> {
        store.with(|mut store| {
            let mut view = store.get();
            let net = view.sockets.net.clone();
            let socket = view.udp3(&socket)?;
            let sent = socket
                .ensure_bound(&*net)
                .and_then(|()| socket.talk())
                .and_then(|talk| talk.send(to.map(SocketAddr::from), data.into()));
            sent.map_err(code)
        })
    }

    async fn receive(
        store: &Accessor<T, Self>,
        socket: Udp,
    ) -> SocketResult<(Vec<u8>, types::IpSocketAddress)> {
        let talk = store.with(|mut store| {
            let mut view = store.get();
            view.udp3(&socket)?.talk().map_err(code)
        })?;
        loop {
            talk.check_error().map_err(code)?;
            if let Some((from, bytes)) = talk.receive() {
                return Ok((bytes.into(), from.into()));
            }
            poll_fn(|cx| talk.poll_ready(cx)).await;
        }
    }
}

impl types::HostUdpSocket for SocketsView<'_> {
    async fn bind(&mut self, socket: Udp, at: types::IpSocketAddress) -> SocketResult<()> {
        let net = self.sockets.net.clone();
        self.udp3(&socket)?.bind(&*net, at.into()).map_err(code)
    }

    async fn connect(&mut self, socket: Udp, to: types::IpSocketAddress) -> SocketResult<()> {
        let net = self.sockets.net.clone();
        let socket = self.udp3(&socket)?;
        let connected = socket
            .ensure_bound(&*net)
            .and_then(|()| socket.connect(Some(to.into())));
        connected.map_err(code)
    }

    async fn create(&mut self, family: types::IpAddressFamily) -> SocketResult<Udp> {
        let ipv6 = matches!(family, types::IpAddressFamily::Ipv6);
        let socket = UdpSocket::new(&*self.sockets.net, ipv6).map_err(code)?;
        self.keep(socket).map_err(trap)
    }

    fn disconnect(&mut self, socket: Udp) -> SocketResult<()> {
        let socket = self.udp3(&socket)?;
        socket.peer().map_err(code)?;
        socket.connect(None).map_err(code)
    }

    fn get_local_address(&mut self, socket: Udp) -> SocketResult<types::IpSocketAddress> {
        Ok(self.udp3(&socket)?.local().map_err(code)?.into())
    }

    fn get_remote_address(&mut self, socket: Udp) -> SocketResult<types::IpSocketAddress> {
        Ok(self.udp3(&socket)?.peer().map_err(code)?.into())
    }

    fn get_address_family(&mut self, socket: Udp) -> wasmtime::Result<types::IpAddressFamily> {
        Ok(family(self.get::<UdpSocket, _>(&socket)?.ipv6))
    }

    fn get_unicast_hop_limit(&mut self, socket: Udp) -> SocketResult<u8> {
        Ok(self.udp3(&socket)?.options.hop_limit)
    }

    fn set_unicast_hop_limit(&mut self, socket: Udp, value: u8) -> SocketResult<()> {
        options::set(&mut self.udp3(&socket)?.options.hop_limit, value).map_err(code)
    }

    fn get_receive_buffer_size(&mut self, socket: Udp) -> SocketResult<u64> {
        Ok(self.udp3(&socket)?.options.receive_buffer)
    }

    fn set_receive_buffer_size(&mut self, socket: Udp, value: u64) -> SocketResult<()> {
        options::set(&mut self.udp3(&socket)?.options.receive_buffer, value).map_err(code)
    }

    fn get_send_buffer_size(&mut self, socket: Udp) -> SocketResult<u64> {
        Ok(self.udp3(&socket)?.options.send_buffer)
    }

    fn set_send_buffer_size(&mut self, socket: Udp, value: u64) -> SocketResult<()> {
        options::set(&mut self.udp3(&socket)?.options.send_buffer, value).map_err(code)
    }

    fn drop(&mut self, socket: Udp) -> wasmtime::Result<()> {
        self.close::<UdpSocket, _>(&socket)
    }
}

impl ip_name_lookup::Host for SocketsView<'_> {}

impl<T> ip_name_lookup::HostWithStore<T> for HasSockets {
    async fn resolve_addresses(
        store: &Accessor<T, Self>,
        name: String,
    ) -> wasmtime::Result<Result<Vec<types::IpAddress>, ip_name_lookup::ErrorCode>> {
        let Ok(name) = normalize_name(&name) else {
            return Ok(Err(ip_name_lookup::ErrorCode::InvalidArgument));
        };
        let lookup = store.with(|mut store| store.get().sockets.net.lookup(name));
        Ok(match lookup.await {
            Ok(found) => Ok(found.into_iter().map(types::IpAddress::from).collect()),
            Err(NameError::Invalid) => Err(ip_name_lookup::ErrorCode::InvalidArgument),
            Err(NameError::Unknown) => Err(ip_name_lookup::ErrorCode::NameUnresolvable),
            Err(NameError::Later) => Err(ip_name_lookup::ErrorCode::TemporaryResolverFailure),
            Err(NameError::Denied) => Err(ip_name_lookup::ErrorCode::AccessDenied),
        })
    }
}
