//! Admits the connections of one node port.

use super::{ListeningPort, connection, serve_health, tenant};
use crate::listeners::Listeners;
use crate::server::{Admit, ConnectionLimit, Progress, is_crowded};
use crate::table::Use;
use euston_shares::Permit;
use futures::FutureExt;
use futures::future::{Abortable, BoxFuture};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

pub(super) struct OpenPort {
    pub(super) port: ListeningPort,
    pub(super) _permit: Permit,
    pub(super) limit: Arc<ConnectionLimit>,
    pub(super) close: CancellationToken,
}

impl Admit for OpenPort {
    fn listeners(&self) -> &Listeners {
        self.port.net.listeners()
    }

    fn close(&self) -> &CancellationToken {
        &self.close
    }

    async fn admit(
        &self,
        (stream, peer): (TcpStream, SocketAddr),
        progress: Arc<Progress>,
    ) -> (BoxFuture<'static, ()>, bool) {
        let port = self.port.clone();
        let service = tenant(&port.net, (port.at, port.purpose));
        let (slot, evicted) = self.limit.admit(Some(service.clone())).await;
        // Polling a token locks it, so each connection has its own.
        let close = self.close.child_token();
        let serving = async move {
            match port.purpose {
                Use::Health => serve_health(stream, port.at, port.net, close).await,
                _ => connection::serve(stream, peer, port, close, slot, progress).await,
            }
        };
        let serving = Abortable::new(serving, evicted).map(drop).boxed();
        (serving, is_crowded(self.port.net.host(), &service))
    }
}
