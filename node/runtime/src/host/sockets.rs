//! Implements guests' sockets on the pod network.

use crate::fencing;
use crate::host::outbound::Outbound;
use bytes::Bytes;
use euston_network::internal::add_upgrade_port;
use euston_network::sockets::{LookupError, Stream, TcpPort, UdpPort};
use euston_sandbox::sockets::{self as guest, NameError, SocketPermit};
use futures::future::BoxFuture;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

impl guest::Sockets for Outbound {
    fn socket(&self) -> io::Result<SocketPermit> {
        let place = self.net.socket(self.caller.ip)?;
        Ok(Arc::new(place))
    }

    fn bind(&self, at: SocketAddr) -> io::Result<Arc<dyn guest::Port>> {
        let port = self.net.bind_tcp(self.caller.ip, at)?;
        Ok(Arc::new(Port(port)))
    }

    fn connect(
        &self,
        from: Option<SocketAddr>,
        to: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Arc<dyn guest::Stream>>> {
        let (net, caller, permission) = (
            self.net.clone(),
            self.caller.clone(),
            self.permission.clone(),
        );
        let hint = (to.ip().to_canonical().is_loopback()).then(|| self.hints.clone());
        Box::pin(async move {
            if let Some(permission) = &permission {
                fencing::permitted(&**permission).await;
            }
            match (net.connect(&caller, from, to).await, hint) {
                (Err(error), Some(hint)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    Err(io::Error::new(
                        error.kind(),
                        hint.explain_localhost(&net, to),
                    ))
                }
                (stream, _) => stream.map(connection),
            }
        })
    }

    fn bind_datagrams(&self, at: SocketAddr) -> io::Result<Arc<dyn guest::Datagrams>> {
        let port = self.net.bind_udp(&self.caller, at)?;
        Ok(Arc::new(Datagrams(port)))
    }

    fn take_upgrades(&self, port: u16) -> io::Result<()> {
        add_upgrade_port(&self.net, &self.upgrades, self.caller.ip, port)
    }

    fn lookup(&self, name: String) -> BoxFuture<'static, Result<Vec<IpAddr>, NameError>> {
        let (net, caller) = (self.net.clone(), self.caller.clone());
        Box::pin(async move {
            net.lookup(&caller, &name)
                .await
                .map_err(|error| match error {
                    LookupError::Invalid => NameError::Invalid,
                    LookupError::NoSuchName(_) => NameError::Unknown,
                    LookupError::TimedOut(_) => NameError::Later,
                    LookupError::Denied { .. } => NameError::Denied,
                })
        })
    }
}

fn connection(stream: Stream) -> Arc<dyn guest::Stream> {
    Arc::new(Connection(stream))
}

struct Port(TcpPort);

impl guest::Port for Port {
    fn local(&self) -> SocketAddr {
        self.0.local()
    }

    fn listen(&self, backlog: usize) {
        self.0.listen(backlog);
    }

    fn poll_acceptable(&self, cx: &Context<'_>) -> Poll<()> {
        self.0.poll_acceptable(cx)
    }

    fn accept(&self) -> Option<Arc<dyn guest::Stream>> {
        self.0.accept().map(connection)
    }
}

struct Connection(Stream);

impl guest::Stream for Connection {
    fn local(&self) -> SocketAddr {
        self.0.local()
    }

    fn peer(&self) -> SocketAddr {
        self.0.peer()
    }

    fn poll_readable(&self, cx: &Context<'_>) -> Poll<()> {
        self.0.poll_readable(cx)
    }

    fn read(&self, max: usize) -> io::Result<Option<Bytes>> {
        self.0.read(max)
    }

    fn stop(&self) {
        self.0.stop();
    }

    fn poll_writable(&self, cx: &Context<'_>) -> Poll<()> {
        self.0.poll_writable(cx)
    }

    fn room(&self) -> io::Result<usize> {
        self.0.room()
    }

    fn write(&self, bytes: Bytes) -> io::Result<()> {
        self.0.write(bytes)
    }

    fn finish(&self) {
        self.0.finish();
    }
}

struct Datagrams(UdpPort);

impl guest::Datagrams for Datagrams {
    fn local(&self) -> SocketAddr {
        self.0.local()
    }

    fn poll_receivable(&self, cx: &Context<'_>) -> Poll<()> {
        self.0.poll_receivable(cx)
    }

    fn receive(&self) -> Option<(SocketAddr, Bytes)> {
        self.0.receive()
    }

    fn send(&self, to: SocketAddr, bytes: Bytes) -> io::Result<()> {
        self.0.send(to, bytes)
    }

    fn connect(&self, peer: Option<SocketAddr>) {
        self.0.connect(peer);
    }

    fn take_error(&self) -> Option<io::Error> {
        self.0.take_error()
    }
}
