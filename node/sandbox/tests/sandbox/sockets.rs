//! Guests' sockets, over a mock network.

use crate::common::{Recorder, ended, example, run, spec, start};
use bytes::Bytes;
use euston_sandbox::Entry;
use euston_sandbox::sockets::{Datagrams, NameError, Port, SocketPermit, Sockets, Stream};
use futures::future::BoxFuture;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Notify;

fn args(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

#[tokio::test]
async fn without_a_network_every_use_is_an_error_that_the_guest_can_handle() {
    let Some(image) = example("wires").await else {
        return;
    };
    for line in [
        "wires udp 7",
        "wires count 7",
        "wires push 10.0.0.1:7",
        "wires name bakery",
    ] {
        let (exit, output) = run(&image, |spec| spec.args = args(line)).await;
        assert_eq!(exit.code, 1, "{line}: {exit:?}");
        let said = output.stderr();
        assert!(said.starts_with("wires: "), "{line}: {said:?}");
    }
}

/// A network whose peers never read or write.
struct Deaf(Arc<Notify>);

impl Sockets for Deaf {
    fn socket(&self) -> io::Result<SocketPermit> {
        Ok(Arc::new(()))
    }

    fn bind(&self, _: SocketAddr) -> io::Result<Arc<dyn Port>> {
        Err(ErrorKind::AddrInUse.into())
    }

    fn connect(
        &self,
        _: Option<SocketAddr>,
        _: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Arc<dyn Stream>>> {
        let stream: Arc<dyn Stream> = Arc::new(Self(self.0.clone()));
        Box::pin(async { Ok(stream) })
    }

    fn bind_datagrams(&self, _: SocketAddr) -> io::Result<Arc<dyn Datagrams>> {
        Err(ErrorKind::AddrInUse.into())
    }

    fn lookup(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, NameError>> {
        Box::pin(async { Ok(vec![[10, 0, 0, 1].into()]) })
    }
}

impl Stream for Deaf {
    fn local(&self) -> SocketAddr {
        ([10, 0, 0, 2], 40_000).into()
    }

    fn peer(&self) -> SocketAddr {
        ([10, 0, 0, 1], 7).into()
    }

    fn poll_readable(&self, _: &Context<'_>) -> Poll<()> {
        Poll::Pending
    }

    fn read(&self, _: usize) -> io::Result<Option<Bytes>> {
        Ok(Some(Bytes::new()))
    }

    fn stop(&self) {}

    fn poll_writable(&self, _: &Context<'_>) -> Poll<()> {
        self.0.notify_one();
        Poll::Pending
    }

    fn room(&self) -> io::Result<usize> {
        Ok(0)
    }

    fn write(&self, bytes: Bytes) -> io::Result<()> {
        panic!("{} bytes without room", bytes.len());
    }

    fn finish(&self) {}
}

#[tokio::test]
async fn a_guest_that_waits_for_its_connection_can_be_ended() {
    let Some(image) = example("wires").await else {
        return;
    };
    let output = Arc::new(Recorder::default());
    let waits = Arc::new(Notify::new());
    let mut spec = spec(&image, Entry::Command, &output);
    spec.args = args("wires tell deaf:7 1000");
    spec.sockets = Arc::new(Deaf(waits.clone()));
    let container = start(spec).await;
    waits.notified().await;
    container.stop(Duration::ZERO).await;
    assert_eq!(ended(&container).await.code, 143);
}
