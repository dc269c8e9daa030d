//! A node's calls and subscriptions on its link to the dispatcher.

use ahash::AHashMap;
use euston_events::messaging::{self, FromNode, Message, Operation, Outcome, ToNode};
use euston_events_node::{Links, Messaging};
use euston_sandbox::messaging::Error;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

/// Long enough for a leader change.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// After a link change, the response to a call may still arrive on the earlier link.
const LATE_RESPONSE: Duration = Duration::from_secs(1);
/// After a link change, other nodes may need this long to register their subscriptions with the new leader.
const RESUBSCRIPTION: Duration = Duration::from_secs(2);
/// Before a call that has had no effect is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Before a subscription that has failed is repeated.
const SUBSCRIBE_DELAY: Duration = Duration::from_secs(1);

/// Takes the messages of a subscription. It must not block.
type Receiver = Arc<dyn Fn(Message) + Send + Sync>;

pub(crate) struct Client {
    links: Links,
    /// Of calls and subscriptions.
    next_id: AtomicU64,
    calls: Mutex<AHashMap<u64, oneshot::Sender<Outcome>>>,
    receivers: Mutex<AHashMap<u64, Receiver>>,
    /// The time of the last one.
    link_changes: watch::Sender<Instant>,
}

/// Forgets a call that ends without a response.
struct PendingCall<'a>(&'a Client, u64);

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.0.calls.lock().remove(&self.1);
    }
}

impl Client {
    pub(crate) fn new(links: &Links) -> Arc<Self> {
        let client = Arc::new(Self {
            links: links.clone(),
            next_id: AtomicU64::new(1),
            calls: Mutex::default(),
            receivers: Mutex::default(),
            link_changes: watch::Sender::new(Instant::now()),
        });
        let receiver = Arc::downgrade(&client);
        links.set_messaging(receiver);
        client
    }

    /// Performs an operation at most once. Returns whether a message has had subscribers.
    pub(super) async fn call(&self, namespace: &str, operation: Operation) -> Result<bool, Error> {
        let attempts = async {
            loop {
                self.links.connected().await;
                match self.attempt(namespace, operation.clone()).await? {
                    Some(Outcome::Done) => return Ok(true),
                    Some(Outcome::NoSubscribers) if self.is_settled() => return Ok(false),
                    Some(Outcome::Invalid) => return Err(Error::SubjectInvalid),
                    Some(Outcome::Full) => return Err(Error::Overloaded),
                    Some(Outcome::NoSubscribers | Outcome::UnknownSender) | None => {
                        sleep(RETRY_DELAY).await
                    }
                }
            }
        };
        let ended = timeout(CALL_TIMEOUT, attempts).await;
        ended.unwrap_or(Err(Error::Unavailable))
    }

    fn is_settled(&self) -> bool {
        self.link_changes.borrow().elapsed() >= RESUBSCRIPTION
    }

    /// `None` if no link has taken the frame.
    async fn attempt(
        &self,
        namespace: &str,
        operation: Operation,
    ) -> Result<Option<Outcome>, Error> {
        let call = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        self.calls.lock().insert(call, sender);
        let _pending = PendingCall(self, call);
        let mut link = self.link_changes.subscribe();
        let frame = FromNode {
            call,
            namespace: namespace.to_owned(),
            operation: Some(operation),
        };
        if !self.links.offer(frame) {
            return Ok(None);
        }
        let lost = async {
            let _ = link.changed().await;
            sleep(LATE_RESPONSE).await;
        };
        tokio::select! {
            outcome = response => outcome.map(Some).map_err(|_| Error::Unavailable),
            () = lost => Err(Error::Unavailable),
        }
    }

    /// A subscription that is not registered yet.
    pub(super) fn subscription(
        self: &Arc<Self>,
        namespace: &Arc<str>,
        patterns: Vec<String>,
        group: Option<String>,
        receiver: impl Fn(Message) + Send + Sync + 'static,
    ) -> Subscription {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.receivers.lock().insert(id, Arc::new(receiver));
        Subscription {
            client: self.clone(),
            namespace: namespace.clone(),
            frame: messaging::Subscription {
                id,
                patterns,
                group,
            },
            link: self.link_changes.subscribe(),
        }
    }

    fn unsubscribe(&self, id: u64) {
        self.links.send(FromNode {
            operation: Some(Operation::Unsubscribe(id)),
            ..FromNode::default()
        });
    }
}

impl Messaging for Client {
    fn receive(&self, frame: ToNode) {
        let outcome = frame.outcome();
        let Some(message) = frame.message else {
            if let Some(call) = self.calls.lock().remove(&frame.id) {
                let _ = call.send(outcome);
            }
            return;
        };
        let receiver = self.receivers.lock().get(&frame.id).cloned();
        match receiver {
            Some(receiver) => receiver(message),
            // It may have ended while another link was the newest.
            None => self.unsubscribe(frame.id),
        }
    }

    fn link_changed(&self) {
        self.link_changes.send_replace(Instant::now());
    }
}

/// Ends when it is dropped.
pub(crate) struct Subscription {
    client: Arc<Client>,
    namespace: Arc<str>,
    frame: messaging::Subscription,
    /// Changed if the newest link may not have the subscription.
    link: watch::Receiver<Instant>,
}

impl Subscription {
    /// Registers it on the newest link.
    pub(crate) async fn register(&mut self) -> Result<(), Error> {
        self.link.mark_unchanged();
        let operation = Operation::Subscribe(self.frame.clone());
        self.client.call(&self.namespace, operation).await.map(drop)
    }

    /// Registers it until that succeeds. `report` gets the first failure, and then `None` for the success.
    pub(crate) async fn establish(&mut self, report: &(dyn Fn(Option<Error>) + Sync)) {
        let mut has_failed = false;
        while let Err(error) = self.register().await {
            if !std::mem::replace(&mut has_failed, true) {
                report(Some(error));
            }
            let _ = timeout(SUBSCRIBE_DELAY, self.link.changed()).await;
        }
        if has_failed {
            report(None);
        }
    }

    /// Registers it again on each new link.
    pub(crate) async fn renew(&mut self, report: &(dyn Fn(Option<Error>) + Sync)) -> Infallible {
        loop {
            // The client has the sender.
            let _ = self.link.changed().await;
            self.establish(report).await;
        }
    }

    /// Ends it after the messages that are already on their way.
    pub(crate) async fn close(self) {
        let operation = Operation::Unsubscribe(self.frame.id);
        let _ = timeout(LATE_RESPONSE, self.client.attempt("", operation)).await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.client.receivers.lock().remove(&self.frame.id);
        self.client.unsubscribe(self.frame.id);
    }
}
