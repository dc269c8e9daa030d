//! Links multiplex the connections between pods of two nodes over one connection between their
//! agents.
//!
//! A link is a mutual TLS connection, upgraded to [`Frame`]s. The receiver grants credit for each
//! connection ([`Frame::Credit`]), so a guest that does not read blocks only its own. If a link
//! fails, its connections are reset, and the next connection opens a new link. Each node opens the
//! links for the connections that its own pods initiate.

mod channel;
mod frame;
mod queue;
#[cfg(test)]
mod tests;

use super::local::LocalSockets;
use super::replies::ReplyPath;
use crate::framing::KEEP_ALIVE;
use crate::netpolicy::Peer;
use crate::remote::{RemoteTransport, Wire};
use crate::socket_table::{Client, Resource, Stream};
use crate::topology::Topology;
use ahash::AHashMap;
use bytes::{Bytes, BytesMut};
use channel::Channel;
use euston_shares::{Pool, Tenant};
use frame::{Frame, OpenResult};
use parking_lot::Mutex;
use queue::{Frames, Queue};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The path on the agent that takes links from other nodes.
pub const LINK_PATH: &str = "/tunnel/link";
/// What the connection is upgraded to.
pub const LINK_PROTOCOL: &str = "euston-link/1";

/// How long another node may take to connect: it may wait 10 s for a guest to accept.
const OPEN_WAIT: Duration = Duration::from_secs(15);
/// Connections on one link, in each direction; the next one is refused. All pods of a large node together.
const CHANNELS_MAX: usize = 65_536;
/// A link that carries nothing but this many pings is closed: a minute.
const IDLE_MAX: u32 = 12;

/// The links that this node opened, by destination node. A node's lock is held while its link is
/// opened, so concurrent callers wait for the first.
pub(super) struct Links {
    by_node: Mutex<AHashMap<Arc<str>, Slot>>,
    remote: Arc<dyn RemoteTransport>,
    local: Arc<LocalSockets>,
    topology: Arc<Topology>,
}

type Slot = Arc<tokio::sync::Mutex<Option<Arc<Link>>>>;

/// Resets a link's connections when it ends, even if its task is dropped.
struct Closing<'a>(&'a Link);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        let all = {
            let mut table = self.0.channels.lock();
            table.closed = true;
            std::mem::take(&mut table.by_id)
        };
        for (_, channel) in all {
            channel.break_off();
        }
    }
}

/// One link. The node that opened it assigns the connection IDs.
struct Link {
    local: Arc<LocalSockets>,
    topology: Arc<Topology>,
    /// This node opened it, and closes it when it is idle.
    ours: bool,
    out: Queue,
    /// Shares of the connections that this node opens.
    connections: Pool,
    channels: Mutex<Table>,
    /// Cancelled when the other node is known to be lost.
    lost: CancellationToken,
}

#[derive(Default)]
struct Table {
    by_id: AHashMap<u32, Channel>,
    next: u32,
    closed: bool,
}

impl Link {
    fn new(links: &Links, ours: bool) -> (Arc<Self>, Frames) {
        let (out, frames) = Queue::new();
        let link = Self {
            local: links.local.clone(),
            topology: links.topology.clone(),
            ours,
            out,
            connections: Pool::new(CHANNELS_MAX),
            channels: Mutex::default(),
            lost: CancellationToken::new(),
        };
        (Arc::new(link), frames)
    }

    /// Reads and writes frames until the wire closes, and then resets the link's connections.
    async fn run(self: Arc<Self>, wire: Box<dyn Wire>, frames: Frames) {
        let _closing = Closing(&self);
        let (reading, writing) = tokio::io::split(wire);
        let ping = || self.out.offer(&Tenant::CLUSTER, Frame::Ping);
        let reading = euston_link::read(reading, KEEP_ALIVE, ping, |buffer| {
            while let Some(frame) = Frame::decode(buffer)? {
                self.take(frame)?;
            }
            Ok(())
        });
        let ended = tokio::select! {
            ended = reading => ended,
            ended = self.write(writing, frames) => ended,
            () = self.lost.cancelled() => Err(io::Error::other("the other node is lost")),
        };
        if let Err(error) = ended {
            let connections = self.channels.lock().by_id.len();
            tracing::debug!(%error, connections, "a link between two nodes failed");
        }
    }

    fn is_open(&self) -> bool {
        !self.channels.lock().closed
    }

    /// Closes it to new connections if it has none.
    fn retire(&self) -> bool {
        let mut table = self.channels.lock();
        if table.by_id.is_empty() {
            table.closed = true;
        }
        table.closed
    }

    async fn write(
        &self,
        mut writing: WriteHalf<Box<dyn Wire>>,
        mut frames: Frames,
    ) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        let mut idle = 0;
        while let Some((frame, _)) = frames.recv().await {
            let is_idle = matches!(frame, Frame::Ping) && frames.is_empty();
            idle = if is_idle { idle + 1 } else { 0 };
            if self.ours && idle >= IDLE_MAX && self.retire() {
                break;
            }
            frame.encode(&mut buffer);
            while buffer.len() < 4 * frame::DATA_BYTES_MAX
                && let Ok((frame, _)) = frames.try_recv()
            {
                frame.encode(&mut buffer);
            }
            writing.write_all_buf(&mut buffer).await?;
            writing.flush().await?;
        }
        Ok(())
    }

    fn take(self: &Arc<Self>, frame: Frame) -> io::Result<()> {
        let mut table = self.channels.lock();
        match frame {
            Frame::Ping => {}
            Frame::Open {
                id,
                from,
                to,
                sender,
                listeners_only,
            } => {
                let link = self.clone();
                self.local.relay.spawn(async move {
                    let client = Client::remote(from, peer(from, &sender));
                    link.accept(id, client, to, listeners_only).await;
                });
            }
            Frame::Datagram {
                from,
                to,
                sender,
                bytes,
            } => {
                drop(table);
                let sender = peer(from, &sender);
                if self.local.replies.reply(&sender, (from, to), &bytes) {
                    return Ok(());
                }
                if !self.topology.is_pod(from.ip()) {
                    let path = Arc::downgrade(self);
                    let now = std::time::Instant::now();
                    self.local
                        .replies
                        .note((to, from), path, || self.tenant_at(to), now);
                }
                self.local.take_datagram(&sender, from, to, bytes);
            }
            Frame::Opened { id, result } => {
                if let Some(channel) = table.by_id.get_mut(&id) {
                    channel.opened(result);
                }
            }
            Frame::Credit { id, bytes } => {
                if let Some(channel) = table.by_id.get(&id) {
                    channel.add_credit(bytes);
                }
            }
            Frame::Data { id, bytes } => {
                // Data for a connection that is already closed here is dropped.
                if let Some(channel) = table.by_id.get(&id)
                    && !channel.stream.outward.arrive(bytes)
                {
                    let why = "another node exceeded its flow control window";
                    return Err(io::Error::new(ErrorKind::InvalidData, why));
                }
            }
            Frame::Finish { id } => {
                if let Some(channel) = table.by_id.get(&id) {
                    channel.stream.finish();
                }
            }
            Frame::Stop { id } => {
                if let Some(channel) = table.by_id.get(&id) {
                    channel.stopped();
                }
            }
            Frame::Reset { id } => {
                if let Some(channel) = table.by_id.remove(&id) {
                    channel.break_off();
                }
            }
        }
        Ok(())
    }

    /// Registers a connection. Without an `id`, assigns the next one.
    fn keep(
        &self,
        id: Option<u32>,
        stream: Stream,
        result: Option<oneshot::Sender<OpenResult>>,
    ) -> io::Result<(u32, Arc<Stream>, Arc<Semaphore>)> {
        let mut table = self.channels.lock();
        if table.closed || table.by_id.len() >= CHANNELS_MAX {
            let why = "the link to the other node accepts no more connections";
            return Err(io::Error::new(ErrorKind::ConnectionReset, why));
        }
        let id = id.unwrap_or_else(|| {
            while table.by_id.contains_key(&table.next) {
                table.next = table.next.wrapping_add(1);
            }
            table.next
        });
        table.next = id.wrapping_add(1);
        let channel = Channel::new(stream, result);
        let (stream, credit) = (channel.stream.clone(), channel.credit.clone());
        table.by_id.insert(id, channel);
        Ok((id, stream, credit))
    }

    /// Sends a datagram, or drops it where the link is full, as a network does.
    fn send_datagram(
        &self,
        tenant: &Tenant,
        (sender, from): (&Peer, SocketAddr),
        to: SocketAddr,
        bytes: Bytes,
    ) {
        self.out.offer(
            tenant,
            Frame::Datagram {
                from,
                to,
                sender: sender.to_wire(),
                bytes,
            },
        );
    }

    fn tenant_at(&self, pod: SocketAddr) -> Tenant {
        self.local.delivery.policies.peer(pod.ip()).tenant()
    }

    fn forget(&self, id: u32) {
        // Dropped outside the lock, because that wakes other tasks.
        let gone = self.channels.lock().by_id.remove(&id);
        drop(gone);
    }

    /// Connects a client of this node to a pod of the other.
    async fn open(
        self: &Arc<Self>,
        client: &Client<'_>,
        to: SocketAddr,
        listeners_only: bool,
    ) -> io::Result<Stream> {
        let tenant = client.tenant();
        let share = self.connections.try_acquire(&tenant, 1).ok_or_else(|| {
            let why = "the application or its namespace has used its share of the link";
            io::Error::new(ErrorKind::QuotaExceeded, why)
        })?;
        let permit = (client.permit(Resource::Remote)?, share);
        let (near, far) = client.pair(to);
        let (reply, opened) = oneshot::channel();
        let (id, stream, credit) = self.keep(None, far, Some(reply))?;
        let (reply, replied) = oneshot::channel();
        let link = self.clone();
        let open = Frame::Open {
            id,
            from: client.from,
            to,
            sender: client.sender.to_wire(),
            listeners_only,
        };
        // A separate task, so that the remote end is closed even if the caller is cancelled.
        self.local.relay.spawn(async move {
            let sent = link.out.send(&tenant, open).await;
            let result = match sent {
                Ok(()) => opened.await.ok(),
                Err(_) => None,
            };
            // If the caller is gone, the connection closes immediately.
            let _ = reply.send(result);
            if result == Some(OpenResult::Connected) {
                link.carry(&tenant, id, stream, credit).await;
            }
            link.forget(id);
            drop(permit);
        });
        let error = match timeout(OPEN_WAIT, replied).await {
            Ok(Ok(Some(OpenResult::Connected))) => return Ok(near),
            Ok(Ok(Some(OpenResult::Requests))) => ErrorKind::Unsupported,
            Ok(Ok(Some(OpenResult::Refused))) => ErrorKind::ConnectionRefused,
            Ok(Ok(Some(OpenResult::Denied))) => ErrorKind::PermissionDenied,
            Ok(Ok(Some(OpenResult::TimedOut))) | Err(_) => ErrorKind::TimedOut,
            Ok(Ok(None) | Err(_)) => ErrorKind::ConnectionReset,
        };
        Err(io::Error::new(
            error,
            format!("no connection to {to} on its node"),
        ))
    }

    /// Connects a client of the other node to a pod of this one.
    async fn accept(
        self: Arc<Self>,
        id: u32,
        client: Client<'_>,
        to: SocketAddr,
        listeners_only: bool,
    ) {
        let connected = self.local.connect(&client, to, listeners_only).await;
        let connected = connected.map_err(|error| OpenResult::of(&error));
        let kept = connected.and_then(|stream| {
            self.keep(Some(id), stream, None)
                .map_err(|_| OpenResult::Refused)
        });
        let result = kept
            .as_ref()
            .map_or_else(|no| *no, |_| OpenResult::Connected);
        let tenant = client.sender.tenant_or(|| self.tenant_at(to));
        // If the link has failed, so have its connections.
        let sent = self.out.send(&tenant, Frame::Opened { id, result }).await;
        if let Ok((id, stream, credit)) = kept {
            if sent.is_ok() {
                self.carry(&tenant, id, stream, credit).await;
            }
            self.forget(id);
        }
    }

    /// Sends local data as credit allows, and grants credit to the other node, until both
    /// directions have ended.
    async fn carry(&self, tenant: &Tenant, id: u32, stream: Arc<Stream>, credit: Arc<Semaphore>) {
        let sending = async {
            loop {
                poll_fn(|cx| stream.poll_readable(cx)).await;
                let frame = match stream.read(0) {
                    Ok(Some(_)) => {
                        let Some(allowed) = channel::take_credit(&credit).await else {
                            return;
                        };
                        let bytes = stream.read(allowed).ok().flatten().unwrap_or_default();
                        credit.add_permits(allowed - bytes.len());
                        Frame::Data { id, bytes }
                    }
                    Ok(None) => Frame::Finish { id },
                    Err(_) => Frame::Reset { id },
                };
                let more = matches!(frame, Frame::Data { .. });
                if self.out.send(tenant, frame).await.is_err() || !more {
                    return;
                }
            }
        };
        let receiving = async {
            while let Some(bytes) = poll_fn(|cx| stream.outward.poll_promise(cx)).await {
                let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
                if self
                    .out
                    .send(tenant, Frame::Credit { id, bytes })
                    .await
                    .is_err()
                {
                    return;
                }
            }
            if stream.outward.is_abandoned() {
                // Fails only if the link is closed.
                let _ = self.out.send(tenant, Frame::Stop { id }).await;
            }
        };
        tokio::join!(sending, receiving);
    }
}

/// Parses the sender identity from the other node. If it is invalid, policies see only the address,
/// as for an external client.
fn peer(from: SocketAddr, sender: &str) -> Peer {
    Peer::from_wire(sender).unwrap_or(Peer::Address(from.ip()))
}

impl ReplyPath for Link {
    fn reply(&self, from: (&Peer, SocketAddr), client: SocketAddr, bytes: &Bytes) {
        self.send_datagram(&from.0.tenant(), from, client, bytes.clone());
    }
}

impl Links {
    pub(super) fn new(
        remote: Arc<dyn RemoteTransport>,
        local: Arc<LocalSockets>,
        topology: Arc<Topology>,
    ) -> Self {
        Self {
            by_node: Mutex::default(),
            remote,
            local,
            topology,
        }
    }

    /// Serves the link that another node has opened to this one, until it ends.
    pub(super) async fn serve(&self, wire: Box<dyn Wire>) {
        let (link, frames) = Link::new(self, false);
        link.run(wire, frames).await;
    }

    /// Resets the connections to a node that is known to be lost, without waiting for their
    /// timeout.
    pub(super) fn close(&self, node: &str) {
        let slot = self.by_node.lock().get(node).cloned();
        // A locked slot is still opening its link.
        if let Some(slot) = slot
            && let Ok(slot) = slot.try_lock()
            && let Some(link) = &*slot
        {
            link.lost.cancel();
        }
    }

    /// Connects to a pod of another node. With `listeners_only`, an HTTP component there is `Unsupported`.
    pub(super) async fn connect(
        &self,
        node: &Arc<str>,
        client: &Client<'_>,
        to: SocketAddr,
        listeners_only: bool,
    ) -> io::Result<Stream> {
        let link = self.link(node).await?;
        link.open(client, to, listeners_only).await
    }

    /// Sends a datagram to a pod of another node, or drops it if the link is full.
    pub(super) async fn send_datagram(
        &self,
        node: &Arc<str>,
        tenant: &Tenant,
        (sender, from): (&Peer, SocketAddr),
        to: SocketAddr,
        bytes: Bytes,
    ) -> io::Result<()> {
        let link = self.link(node).await?;
        link.send_datagram(tenant, (sender, from), to, bytes);
        Ok(())
    }

    async fn link(&self, node: &Arc<str>) -> io::Result<Arc<Link>> {
        let slot = self.by_node.lock().entry(node.clone()).or_default().clone();
        let connecting = async {
            let mut slot = slot.lock().await;
            if let Some(link) = slot.as_ref().filter(|link| link.is_open()) {
                return Ok(link.clone());
            }
            let (remote, name) = (self.remote.clone(), node.clone());
            let dialing = async move { remote.dial(&name).await };
            let wire = self.local.relay.run(dialing).await?;
            let (link, frames) = Link::new(self, true);
            self.local.relay.spawn(link.clone().run(wire, frames));
            *slot = Some(link.clone());
            Ok::<_, io::Error>(link)
        };
        match timeout(OPEN_WAIT, connecting).await {
            Ok(link) => link,
            Err(_) => {
                let why = format!("the node {node} did not respond within {OPEN_WAIT:?}");
                Err(io::Error::new(ErrorKind::HostUnreachable, why))
            }
        }
    }
}
