//! A pod network with one name, `db`, that leads to the test's own servers on the host's loopback.

use bytes::Bytes;
use euston_sandbox::sockets::{
    Datagrams, NameError, NoSockets, Port, SocketPermit, Sockets, Stream,
};
use futures::future::BoxFuture;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::net::TcpStream;

pub(crate) struct Loopback;

impl Sockets for Loopback {
    fn socket(&self) -> io::Result<SocketPermit> {
        Ok(Arc::new(()))
    }

    fn bind(&self, at: SocketAddr) -> io::Result<Arc<dyn Port>> {
        NoSockets.bind(at)
    }

    fn bind_datagrams(&self, at: SocketAddr) -> io::Result<Arc<dyn Datagrams>> {
        NoSockets.bind_datagrams(at)
    }

    fn connect(
        &self,
        _: Option<SocketAddr>,
        to: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Arc<dyn Stream>>> {
        Box::pin(async move {
            let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, to.port())).await?;
            stream.set_nodelay(true)?;
            Ok(Arc::new(Connection(stream)) as _)
        })
    }

    fn lookup(&self, name: String) -> BoxFuture<'static, Result<Vec<IpAddr>, NameError>> {
        Box::pin(async move {
            (name == "db")
                .then(|| vec![Ipv4Addr::LOCALHOST.into()])
                .ok_or(NameError::Unknown)
        })
    }
}

/// Closed by dropping it; database clients do not shut down one direction.
struct Connection(TcpStream);

impl Stream for Connection {
    fn local(&self) -> SocketAddr {
        self.0.local_addr().expect("bound")
    }

    fn peer(&self) -> SocketAddr {
        self.0.peer_addr().expect("connected")
    }

    fn poll_readable(&self, cx: &Context<'_>) -> Poll<()> {
        self.0
            .poll_read_ready(&mut Context::from_waker(cx.waker()))
            .map(drop)
    }

    fn read(&self, max: usize) -> io::Result<Option<Bytes>> {
        let mut bytes = Vec::with_capacity(max.min(64 << 10));
        match self.0.try_read_buf(&mut bytes) {
            Ok(0) => Ok(None),
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(Some(bytes.into())),
        }
    }

    fn stop(&self) {}

    fn poll_writable(&self, cx: &Context<'_>) -> Poll<()> {
        self.0
            .poll_write_ready(&mut Context::from_waker(cx.waker()))
            .map(drop)
    }

    /// Small, so that messages take several writes.
    fn room(&self) -> io::Result<usize> {
        Ok(64)
    }

    fn write(&self, bytes: Bytes) -> io::Result<()> {
        assert_eq!(self.0.try_write(&bytes)?, bytes.len());
        Ok(())
    }

    fn finish(&self) {}
}
