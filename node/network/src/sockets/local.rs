//! Delivers connections and datagrams to the pods of this node.

use super::flows::OpenFlows;
use super::replies::ReplyPaths;
use crate::delivery::{Delivery, Listener};
use crate::netpolicy::Peer;
use crate::relay::Relay;
use crate::socket_table::{Client, PodPorts, SocketTable, Stream, carry, refused};
use bytes::Bytes;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

/// The receiving side of this node's sockets.
pub(super) struct LocalSockets {
    pub(super) sockets: Arc<SocketTable>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) flows: Arc<OpenFlows>,
    pub(super) replies: ReplyPaths,
    pub(super) relay: Relay,
}

impl LocalSockets {
    /// Connects to a pod of this node, if policies allow it. With `listeners_only`, an HTTP component is `Unsupported`.
    pub(super) async fn connect(
        &self,
        client: &Client<'_>,
        to: SocketAddr,
        listeners_only: bool,
    ) -> io::Result<Stream> {
        if self.delivery.is_awaited(to) {
            Box::pin(self.delivery.wait_for_pod(to)).await;
        }
        match self.delivery.listener(to) {
            Listener::Http if listeners_only => return Err(ErrorKind::Unsupported.into()),
            Listener::None if listeners_only => return Err(refused(to)),
            _ => {}
        }
        let flow = self.flows.may_enter(&client.sender, to).await?;
        let stream = self.to_local(client, to, false).await?;
        self.flows.watch(stream, flow)
    }

    /// Connects within a pod, without checking policies.
    pub(super) async fn to_own(
        &self,
        ports: &Arc<PodPorts>,
        client: &Client<'_>,
        to: SocketAddr,
    ) -> io::Result<Stream> {
        if let Some(listener) = ports.listener(to) {
            return client.enter(&listener, to, ports).await;
        }
        let at = SocketAddr::new(ports.pod, to.port());
        self.to_handler(client, at, to)
    }

    /// Connects to a port of a pod of this node without checking policies. For connections that
    /// were already admitted, and for the node's own (probes, forwarded ports), which also reach
    /// the pod's loopback.
    async fn to_local(
        &self,
        client: &Client<'_>,
        to: SocketAddr,
        loopback: bool,
    ) -> io::Result<Stream> {
        match self.sockets.listener(to, loopback) {
            Some((listener, ports)) => {
                let stream = client.enter(&listener, to, &ports).await?;
                Ok(stream.awaiting_replies(&ports.budget))
            }
            None => self.to_handler(client, to, to),
        }
    }

    /// Connects to an HTTP component through an HTTP server that the node runs for it. The client
    /// sees `dialed` as its peer.
    fn to_handler(
        &self,
        client: &Client<'_>,
        to: SocketAddr,
        dialed: SocketAddr,
    ) -> io::Result<Stream> {
        let handler = self.delivery.handlers.get(to);
        if handler.is_none_or(|handler| handler.refuses_connections()) {
            return Err(refused(to));
        }
        let (near, far) = client.pair(dialed);
        let from = Some(client.sender.clone());
        self.relay
            .spawn(self.delivery.clone().serve_connection(from, to, far));
        Ok(near)
    }

    /// Relays a connection of the node itself to a port of a pod.
    pub(super) async fn serve_port(
        &self,
        to: SocketAddr,
        io: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    ) {
        if self.delivery.listener(to) != Listener::Socket {
            return self.delivery.clone().serve_connection(None, to, io).await;
        }
        let client = Client::node();
        // A refused client sees the connection close.
        if let Ok(stream) = self.to_local(&client, to, true).await {
            carry(stream, io).await;
        }
    }

    /// Delivers a datagram to a pod of this node, if policies allow it and a socket is bound.
    pub(super) fn take_datagram(
        &self,
        sender: &Peer,
        from: SocketAddr,
        to: SocketAddr,
        bytes: Bytes,
    ) {
        if !self.flows.may_pass(sender, to) {
            return;
        }
        if let Some(ports) = self.sockets.find(to.ip())
            && let Some(queue) = ports.queue(to)
        {
            queue.put(from, bytes);
        }
    }
}
