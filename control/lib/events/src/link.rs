//! The connection from the dispatcher to each node.
//!
//! The leader opens it by an HTTP upgrade on the agent's port. Both directions carry frames: a big-endian `u32` length and a
//! protobuf message. A frame of an unknown type is skipped, so that releases can add types.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use euston_shares::{Ledger, Tenant};
use parking_lot::Mutex;
use prost::{Message, Oneof};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::{EVENT_BYTES_MAX, Event, Refusal, messaging};

/// The route on the agent's port, for `GET`.
pub const PATH: &str = "/events/link";
/// The value of the `Upgrade` field.
pub const PROTOCOL: &str = "euston-events/1";

type Framing = euston_link::Framing<0, { 32 << 10 }>;

/// Each end sends an empty frame at this interval.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// A link ends if the peer is silent or a write is blocked for about this long.
const SILENCE_MAX: Duration = Duration::from_secs(7);
/// How long a frame of [`Outbox::offer_batched`] waits for others. Each write costs both ends a system call and a wake-up.
const BATCH_WAIT: Duration = Duration::from_millis(1);
/// Leaves room for the encoding of many short attributes.
const FRAME_BYTES_MAX: usize = 4 * EVENT_BYTES_MAX;
/// [`Outbox::offer`] refuses frames above this.
const OFFERED_BYTES_MAX: usize = 16 << 20;
/// [`Outbox::send`] ends the link above this.
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// A frame from a node.
#[derive(Clone, PartialEq, Message)]
pub struct FromNode {
    /// `None` in a keep-alive.
    #[prost(oneof = "NodeFrame", tags = "1, 2, 3")]
    pub frame: Option<NodeFrame>,
}

/// A [`FromNode`] with further fields, which a dispatcher that reads only that type skips.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct NodeMessage {
    /// As [`FromNode::frame`].
    #[prost(oneof = "NodeFrame", tags = "1, 2, 3")]
    pub frame: Option<NodeFrame>,
    /// With [`Publish`]: the request's `Idempotency-Key`.
    #[prost(string, optional, tag = "20")]
    pub idempotency_key: Option<String>,
    /// With [`Delivered`]: the response's `Retry-After`.
    #[prost(uint64, optional, tag = "14")]
    pub retry_after_millis: Option<u64>,
    /// This process only completes its deliveries. Its successor needs a link of its own.
    #[prost(bool, tag = "15")]
    pub is_replaced: bool,
}

/// The types of [`FromNode`].
#[derive(Clone, PartialEq, Oneof)]
pub enum NodeFrame {
    /// The dispatcher responds with [`Published`] unless the link ends.
    #[prost(message, tag = "1")]
    Publish(Publish),
    /// The response to [`Deliver`].
    #[prost(message, tag = "2")]
    Delivered(Delivered),
    /// For `wasmcloud:messaging`.
    #[prost(message, tag = "3")]
    Messaging(messaging::FromNode),
}

/// A frame to a node.
#[derive(Clone, PartialEq, Message)]
pub struct ToNode {
    /// `None` in a keep-alive.
    #[prost(oneof = "DispatcherFrame", tags = "1, 2, 3")]
    pub frame: Option<DispatcherFrame>,
}

/// A [`ToNode`] with further fields, which a node that reads only that type skips.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct DispatcherMessage {
    /// As [`ToNode::frame`].
    #[prost(oneof = "DispatcherFrame", tags = "1, 2, 3")]
    pub frame: Option<DispatcherFrame>,
    /// With [`Deliver`]: the result may be sent with [`Outbox::offer_batched`].
    #[prost(bool, tag = "13")]
    pub may_batch_result: bool,
    /// In a link's first message: the dispatcher knows [`crate::DELAY_ATTRIBUTE`], which an earlier one ignores.
    #[prost(bool, tag = "14")]
    pub reads_delays: bool,
    /// In a link's first message: the dispatcher knows [`NodeMessage::idempotency_key`].
    #[prost(bool, tag = "20")]
    pub reads_keys: bool,
    /// With [`Deliver`].
    #[prost(enumeration = "Role", tag = "15")]
    pub role: i32,
}

/// What a delivery is to the application that gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[non_exhaustive]
pub enum Role {
    /// An event of a current subscription.
    Subscriber = 0,
    /// Its subscription belongs only to a release that is being replaced.
    Outgoing = 1,
    /// Its subscription gets no new events.
    Draining = 2,
    /// It goes to a dead letter sink.
    DeadLetter = 3,
}

/// The types of [`ToNode`].
#[derive(Clone, PartialEq, Oneof)]
pub enum DispatcherFrame {
    /// The response to [`Publish`].
    #[prost(message, tag = "1")]
    Published(Published),
    /// The node responds with [`Delivered`] unless the link ends.
    #[prost(message, tag = "2")]
    Deliver(Deliver),
    /// For `wasmcloud:messaging`.
    #[prost(message, tag = "3")]
    Messaging(messaging::ToNode),
}

/// A valid event for a Broker.
#[derive(Clone, PartialEq, Message)]
pub struct Publish {
    /// Chosen by the node.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The namespace of the producer.
    #[prost(string, tag = "2")]
    pub from_namespace: String,
    /// The namespace of the Broker.
    #[prost(string, tag = "3")]
    pub namespace: String,
    /// The name of the Broker.
    #[prost(string, tag = "4")]
    pub broker: String,
    /// The event.
    #[prost(message, required, tag = "5")]
    pub event: Event,
    /// The ID of a [`Deliver`] in progress on this link, if the event is from that delivery and not from a pod.
    #[prost(uint64, optional, tag = "6")]
    pub delivery: Option<u64>,
}

/// The result of [`Publish`].
#[derive(Clone, PartialEq, Message)]
pub struct Published {
    /// From the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// `None` if the event is durable.
    #[prost(message, optional, tag = "2")]
    pub refusal: Option<Refusal>,
}

/// One attempt to POST an event, with the network access of a pod in `namespace`.
#[derive(Clone, PartialEq, Message)]
pub struct Deliver {
    /// Chosen by the dispatcher.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The namespace of the subscription.
    #[prost(string, tag = "2")]
    pub namespace: String,
    /// The name of the Trigger or PingSource.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The Trigger's Broker; empty for a PingSource.
    #[prost(string, tag = "4")]
    pub broker: String,
    /// Where it goes.
    #[prost(string, tag = "5")]
    pub url: String,
    /// The event.
    #[prost(message, required, tag = "6")]
    pub event: Event,
    /// Of the attempt, without its wait for a pod or a slot.
    #[prost(uint64, tag = "7")]
    pub timeout_millis: u64,
    /// Whether to send `Prefer: reply`, and to return an event in a 200 response.
    #[prost(bool, tag = "8")]
    pub wants_reply: bool,
}

/// The result of [`Deliver`].
#[derive(Clone, PartialEq, Message)]
pub struct Delivered {
    /// From the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The response's status; 0 without a response, or with an invalid reply. That is retried.
    #[prost(uint32, tag = "2")]
    pub status: u32,
    /// For a failure: up to 1 KiB of the response's body, or the error's text.
    #[prost(bytes = "bytes", tag = "3")]
    pub detail: bytes::Bytes,
    /// A valid event in a 200 response.
    #[prost(message, optional, tag = "4")]
    pub reply: Option<Event>,
    /// The subscriber has not seen the event, for a cause that passes: the node is starting, stopping or overloaded, or the
    /// Service has no pod with room for the request. The attempt does not count as a retry.
    #[prost(bool, tag = "5")]
    pub is_postponed: bool,
}

impl From<NodeFrame> for FromNode {
    fn from(frame: NodeFrame) -> Self {
        Self { frame: Some(frame) }
    }
}

impl From<DispatcherFrame> for ToNode {
    fn from(frame: DispatcherFrame) -> Self {
        Self { frame: Some(frame) }
    }
}

/// The frames that one end has yet to write. They are written together, in order.
#[derive(Default)]
pub struct Outbox {
    queued: Mutex<Queued>,
    changed: Notify,
}

#[derive(Default)]
struct Queued {
    bytes: BytesMut,
    /// The namespaces' parts of `bytes`.
    shares: Option<Ledger>,
    /// Whether to write without [`BATCH_WAIT`].
    is_urgent: bool,
    is_closed: bool,
}

impl Outbox {
    /// Queues a frame that must not be lost, such as a response. If there is no room, the link ends.
    pub fn send(&self, frame: &impl Message) {
        if !self.push(frame, QUEUED_BYTES_MAX, true) {
            self.close();
        }
    }

    /// Queues a frame unless the link is congested or closed, and returns whether it did.
    pub fn offer(&self, frame: &impl Message) -> bool {
        self.push(frame, OFFERED_BYTES_MAX, true)
    }

    /// As [`offer`](Self::offer), within the namespace's share of the queue.
    pub fn offer_for(&self, namespace: &str, frame: &impl Message) -> bool {
        self.admit(namespace, frame) && self.offer(frame)
    }

    /// As [`offer_for`](Self::offer_for), for a frame that may wait about a millisecond to be written with others.
    pub fn offer_batched(&self, namespace: &str, frame: &impl Message) -> bool {
        self.admit(namespace, frame) && self.push(frame, OFFERED_BYTES_MAX, false)
    }

    fn admit(&self, namespace: &str, frame: &impl Message) -> bool {
        (self.queued.lock().shares)
            .get_or_insert_with(|| Ledger::new(OFFERED_BYTES_MAX, 0))
            .try_add(&Tenant::namespace(namespace), frame.encoded_len())
    }

    /// Ends the link once the queued frames are written.
    pub fn close(&self) {
        let mut queued = self.queued.lock();
        (queued.is_closed, queued.is_urgent) = (true, true);
        self.changed.notify_one();
    }

    fn push(&self, frame: &impl Message, bytes_max: usize, is_urgent: bool) -> bool {
        let (length, mut queued) = (frame.encoded_len(), self.queued.lock());
        if queued.is_closed || length > FRAME_BYTES_MAX || queued.bytes.len() > bytes_max {
            return false;
        }
        if queued.bytes.is_empty() || (is_urgent && !queued.is_urgent) {
            self.changed.notify_one();
        }
        queued.is_urgent |= is_urgent;
        queued.bytes.reserve(Framing::HEADER_BYTES + length);
        Framing::put(&mut queued.bytes, |out| {
            // It fails only without room, and the buffer grows.
            let _ = frame.encode(out);
            []
        });
        true
    }

    async fn write(&self, mut wire: impl AsyncWrite + Unpin) -> io::Result<()> {
        loop {
            self.changed.notified().await;
            if !self.queued.lock().is_urgent {
                drop(timeout(BATCH_WAIT, self.changed.notified()).await);
            }
            // Lets the tasks that are ready add their frames to this write.
            tokio::task::yield_now().await;
            let (bytes, is_closed) = {
                let mut queued = self.queued.lock();
                (queued.shares, queued.is_urgent) = (None, false);
                (std::mem::take(&mut queued.bytes), queued.is_closed)
            };
            for chunk in bytes.chunks(EVENT_BYTES_MAX) {
                timeout(SILENCE_MAX, wire.write_all(chunk)).await??;
            }
            timeout(SILENCE_MAX, wire.flush()).await??;
            if is_closed {
                return timeout(SILENCE_MAX, wire.shutdown()).await?;
            }
        }
    }
}

/// Runs one end of a link: writes `outbox` and passes each frame to `receive`. Closes `outbox` when it returns.
///
/// # Errors
/// If the connection fails or is silent, or a frame is invalid.
pub async fn exchange<In: Message + Default>(
    wire: impl AsyncRead + AsyncWrite,
    outbox: &Outbox,
    mut receive: impl FnMut(In),
) -> io::Result<()> {
    let (reader, writer) = tokio::io::split(wire);
    let keep_alive = || _ = outbox.offer(&());
    let reading = euston_link::read(reader, (KEEP_ALIVE, SILENCE_MAX), keep_alive, |buffer| {
        while let Some(([], frame)) = Framing::split(buffer, FRAME_BYTES_MAX)? {
            // A small event that is kept must not keep the read buffer allocated.
            receive(In::decode(match frame.len() > Framing::SHARED_BYTES_MAX {
                true => frame.freeze(),
                false => Bytes::copy_from_slice(&frame),
            })?);
        }
        Ok(())
    });
    let ended = tokio::select! {
        ended = outbox.write(writer) => ended,
        ended = reading => ended.and(Err(io::ErrorKind::UnexpectedEof.into())),
    };
    outbox.close();
    ended
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn a_namespace_leaves_room_in_the_queue_for_another() {
        let (outbox, frame) = (Outbox::default(), vec![0_u8; EVENT_BYTES_MAX]);
        while outbox.offer_for("greedy", &frame) {}
        assert!(outbox.offer_for("quiet", &frame));
    }

    #[tokio::test(start_paused = true)]
    async fn batched_frames_wait_for_others_but_not_behind_an_urgent_one_or_the_end() {
        let ((near, mut far), outbox) = (tokio::io::duplex(1024), Outbox::default());
        let checks = async {
            let (began, mut buffer) = (Instant::now(), [0; 64]);
            let nexts: [fn(&Outbox); 3] = [
                |outbox| assert!(outbox.offer_batched("a", &())),
                |outbox| outbox.send(&()),
                |outbox| {
                    assert!(outbox.offer_batched("a", &()));
                    outbox.close();
                },
            ];
            for next in nexts {
                assert!(outbox.offer_batched("a", &()));
                for _ in 0..5 {
                    tokio::task::yield_now().await;
                }
                next(&outbox);
                let length = far.read(&mut buffer).await.unwrap();
                assert_eq!(
                    (length, began.elapsed()),
                    (2 * Framing::HEADER_BYTES, BATCH_WAIT)
                );
            }
        };
        tokio::join!(outbox.write(near), checks).0.unwrap();
    }
}
