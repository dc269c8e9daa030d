//! The open links, and the publishes that wait on them.

use ahash::AHashMap;
use euston_events::link::{FromNode, NodeFrame, NodeMessage, Outbox, Publish, Published};
use euston_events::{DELAY_ATTRIBUTE, Refusal, RefusalKind, idempotency, messaging};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

/// Of a publish with all its attempts. It covers a leader change.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between attempts doubles within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// There are several only while the leader changes. A further one closes the oldest.
const LINKS_MAX: usize = 4;

/// Receives the frames of `wasmcloud:messaging`. Its methods must not block, and may send frames.
pub trait Messaging: Send + Sync + 'static {
    /// A frame from any open link.
    fn receive(&self, frame: messaging::ToNode);

    /// Another link is the newest now, or there is none.
    fn link_changed(&self);
}

/// A node's links to dispatchers. It sends on the newest.
#[derive(Clone, Default)]
pub struct Links(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// Oldest first.
    open: watch::Sender<Vec<Arc<Link>>>,
    next_id: AtomicU64,
    messaging: OnceLock<Weak<dyn Messaging>>,
}

/// One connection from a dispatcher.
#[derive(Default)]
pub(crate) struct Link {
    pub(crate) outbox: Outbox,
    /// See [`euston_events::link::DispatcherMessage::reads_delays`].
    pub(crate) reads_delays: AtomicBool,
    pub(crate) reads_keys: AtomicBool,
    /// The publishes that have no response yet.
    pending: Mutex<AHashMap<u64, oneshot::Sender<Option<Refusal>>>>,
}

/// Keeps a link among the open ones.
pub(crate) struct OpenLink<'a> {
    links: &'a Links,
    pub(crate) link: Arc<Link>,
}

/// A request extension: the request is this delivery on this link.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) link: Arc<Link>,
    pub(crate) delivery: u64,
}

impl Links {
    /// Queues a frame, and returns whether it did: not without a link, or on a congested one.
    pub fn offer(&self, frame: messaging::FromNode) -> bool {
        let namespace = frame.namespace.clone();
        let frame = FromNode::from(NodeFrame::Messaging(frame));
        self.newest()
            .is_some_and(|link| link.outbox.offer_for(&namespace, &frame))
    }

    /// Queues a frame that must not be lost: without room, the link ends. Returns whether there is a link.
    pub fn send(&self, frame: messaging::FromNode) -> bool {
        let frame = FromNode::from(NodeFrame::Messaging(frame));
        self.newest().map(|link| link.outbox.send(&frame)).is_some()
    }

    /// Waits until there is a link, however long that takes.
    pub async fn connected(&self) {
        // It fails only without a sender.
        let _ = self
            .0
            .open
            .subscribe()
            .wait_for(|open| !open.is_empty())
            .await;
    }

    /// Sets the receiver of messaging frames. Only the first call has an effect.
    pub fn set_messaging(&self, receiver: Weak<dyn Messaging>) {
        let _ = self.0.messaging.set(receiver);
    }

    pub(crate) fn messaging(&self) -> Option<Arc<dyn Messaging>> {
        self.0.messaging.get()?.upgrade()
    }

    fn newest(&self) -> Option<Arc<Link>> {
        self.0.open.borrow().last().cloned()
    }

    /// Adds a link, which becomes the newest.
    pub(crate) fn open(&self) -> OpenLink<'_> {
        let link = Arc::<Link>::default();
        self.change(|open| {
            if open.len() == LINKS_MAX {
                open.remove(0).outbox.close();
            }
            open.push(link.clone());
        });
        OpenLink { links: self, link }
    }

    fn change(&self, change: impl FnOnce(&mut Vec<Arc<Link>>)) {
        let is_changed = self.0.open.send_if_modified(|open| {
            let newest = open.last().map(Arc::as_ptr);
            change(open);
            newest != open.last().map(Arc::as_ptr)
        });
        if is_changed && let Some(messaging) = self.messaging() {
            messaging.link_changed();
        }
    }

    /// Returns when the event is durable. Repeats the publish while no dispatcher is available.
    pub(crate) async fn publish(
        &self,
        publish: Publish,
        key: Option<String>,
        origin: Option<Origin>,
    ) -> Result<(), Refusal> {
        let id = self.0.next_id.fetch_add(1, Relaxed);
        let delivery = origin.as_ref().map(|origin| origin.delivery);
        let namespace = publish.from_namespace.clone();
        let is_delayed = publish.event.get(DELAY_ATTRIBUTE).is_some();
        let (has_key, mut frame) = (key.is_some(), NodeMessage::default());
        frame.idempotency_key = key;
        frame.frame = Some(NodeFrame::Publish(Publish {
            id,
            delivery,
            ..publish
        }));
        let mut last = None;
        let attempts = async {
            let mut backoff = euston_retry::Backoff::exact(PAUSE_MIN, PAUSE_MAX);
            loop {
                // Only the dispatcher that started a delivery knows it.
                let link = origin.as_ref().map(|origin| origin.link.clone());
                let Some(link) = link.or_else(|| self.newest()) else {
                    self.connected().await;
                    continue;
                };
                // Repeated, because the first message of a new link may be on its way.
                let result = match is_delayed && !link.reads_delays.load(Relaxed) {
                    true => Err(RefusalKind::Unavailable
                        .because("events cannot be delayed until the leader is upgraded")),
                    false if has_key && !link.reads_keys.load(Relaxed) => {
                        Err(idempotency::unsupported())
                    }
                    false => link.publish(id, &namespace, &frame).await,
                };
                match result {
                    Err(refusal) if refusal.kind() == RefusalKind::Unavailable => {
                        last = Some(refusal)
                    }
                    // `Full` promises that nothing is stored, but an earlier attempt may have stored the event.
                    Err(refusal) if refusal.kind() == RefusalKind::Full && last.is_some() => {
                        return Err(RefusalKind::Unavailable.because(refusal.message));
                    }
                    result => return result,
                }
                sleep(backoff.next_delay()).await;
            }
        };
        let result = timeout(PUBLISH_TIMEOUT, attempts).await;
        result.unwrap_or_else(|_| {
            let cause = last.map(|last| format!(": {last}")).unwrap_or_default();
            let why = format!(
                "the control plane did not confirm the event within {PUBLISH_TIMEOUT:?}{cause}"
            );
            Err(RefusalKind::Unavailable.because(why))
        })
    }
}

impl Link {
    async fn publish(&self, id: u64, namespace: &str, frame: &NodeMessage) -> Result<(), Refusal> {
        struct Pending<'a>(&'a Link, u64);

        impl Drop for Pending<'_> {
            fn drop(&mut self) {
                self.0.pending.lock().remove(&self.1);
            }
        }

        let (sender, response) = oneshot::channel();
        self.pending.lock().insert(id, sender);
        let _pending = Pending(self, id);
        if !self.outbox.offer_for(namespace, frame) {
            return Err(
                RefusalKind::Unavailable.because("the connection to the leader is congested")
            );
        }
        match response.await {
            Ok(refusal) => refusal.map_or(Ok(()), Err),
            Err(_) => Err(RefusalKind::Unavailable.because("the connection to the leader ended")),
        }
    }

    /// Completes a publish, unless its producer has left.
    pub(crate) fn complete(&self, published: Published) {
        let sender = self.pending.lock().remove(&published.id);
        if let Some(sender) = sender {
            let _ = sender.send(published.refusal);
        }
    }
}

impl Drop for OpenLink<'_> {
    fn drop(&mut self) {
        // First, so that no publish starts to wait after the others have been failed.
        self.link.outbox.close();
        self.links
            .change(|open| open.retain(|link| !Arc::ptr_eq(link, &self.link)));
        self.link.pending.lock().clear();
    }
}
