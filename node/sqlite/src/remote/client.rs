//! The caller's end of links: one to each node that owns a database in use.

use super::frames::{self, Frame};
use super::messages::{Call, Reply, Request};
use super::{CALLS_MAX, QUEUED_MAX};
use crate::config::Config;
use euston_shares::{Permit, Pool, Tenant};
use parking_lot::Mutex;
use prost::Message;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A link without calls and sessions is closed after one to two times this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node counts as unreachable after a call has failed.
const UNREACHABLE_FOR: Duration = Duration::from_secs(30);

/// Why a call has no reply.
#[derive(Debug, Clone)]
pub(crate) enum LinkError {
    /// The database or its namespace has its share of the link's [`CALLS_MAX`] calls.
    Overloaded,
    /// The call was not sent.
    Unreachable,
    /// The owner may have received the call.
    Broken(String),
}

pub(crate) struct Links {
    config: Arc<Config>,
    runtime: Handle,
    aborted: CancellationToken,
    /// A link's task keeps it.
    by_address: Mutex<HashMap<String, Weak<Link>>>,
    /// The last failure, by the name of the node.
    unreachable: Mutex<BTreeMap<String, Instant>>,
}

pub(crate) struct Link {
    outgoing: mpsc::Sender<Frame>,
    calls: Mutex<Calls>,
    slots: Pool,
    closing: CancellationToken,
}

#[derive(Default)]
struct Calls {
    last_id: u64,
    /// `None` once the call has its reply.
    open: HashMap<u64, Option<oneshot::Sender<Result<Reply, LinkError>>>>,
    is_closed: bool,
}

/// A call, and then the session that it left open. Dropping it ends that on the owner.
pub(crate) struct RemoteSession {
    pub(crate) link: Arc<Link>,
    id: u64,
    is_open: bool,
    /// Passes to the next call of the session.
    slot: Option<Permit>,
}

impl Drop for RemoteSession {
    fn drop(&mut self) {
        self.link.calls.lock().open.remove(&self.id);
        if self.is_open {
            let (id, call) = (self.id, None);
            self.link.send(&Request { id, call });
        }
    }
}

impl Links {
    pub(crate) fn new(config: Arc<Config>, aborted: CancellationToken) -> Self {
        Self {
            config,
            runtime: Handle::current(),
            aborted,
            by_address: Mutex::default(),
            unreachable: Mutex::default(),
        }
    }

    pub(crate) fn note_unreachable(&self, node: &str) {
        self.unreachable
            .lock()
            .insert(node.to_owned(), Instant::now());
    }

    pub(crate) fn unreachable(&self) -> Vec<String> {
        let mut nodes = self.unreachable.lock();
        nodes.retain(|_, failed| failed.elapsed() < UNREACHABLE_FOR);
        nodes.keys().cloned().collect()
    }

    /// Sends further calls over a new link. This one closes when it is idle.
    pub(crate) fn retire(&self, link: &Arc<Link>) {
        self.by_address
            .lock()
            .retain(|_, known| known.as_ptr() != Arc::as_ptr(link));
    }

    /// The link to a node. A new one connects in the background.
    pub(crate) fn get(&self, address: &str) -> Arc<Link> {
        let mut links = self.by_address.lock();
        let known = links.get(address).and_then(Weak::upgrade);
        if let Some(link) = known.filter(|link| !link.calls.lock().is_closed) {
            return link;
        }
        let (outgoing, queue) = mpsc::channel(QUEUED_MAX);
        let link = Arc::new(Link {
            outgoing,
            calls: Mutex::default(),
            slots: Pool::new(CALLS_MAX),
            closing: self.aborted.child_token(),
        });
        links.retain(|_, link| link.strong_count() > 0);
        links.insert(address.to_owned(), Arc::downgrade(&link));
        let (config, address) = (self.config.clone(), address.to_owned());
        self.runtime.spawn(link.clone().run(config, address, queue));
        link
    }
}

impl Link {
    /// Sends a call, in `session` if there is one. Returns the reply, and the session that it leaves open.
    pub(crate) async fn call(
        self: &Arc<Self>,
        mut call: Call,
        mut session: Option<RemoteSession>,
    ) -> Result<(Reply, Option<RemoteSession>), LinkError> {
        let slot = match &mut session {
            Some(session) => session.slot.take(),
            None => self
                .slots
                .try_acquire(&Tenant::application(&*call.namespace, &*call.name), 1),
        };
        let (sender, reply) = oneshot::channel();
        let id = {
            let mut calls = self.calls.lock();
            if calls.is_closed {
                return Err(LinkError::Unreachable);
            }
            if slot.is_none() {
                return Err(LinkError::Overloaded);
            }
            calls.last_id += 1;
            let id = calls.last_id;
            calls.open.insert(id, Some(sender));
            id
        };
        let mut next = RemoteSession {
            link: self.clone(),
            id,
            is_open: true,
            slot,
        };
        if let Some(mut session) = session {
            (call.session, session.is_open) = (session.id, false);
        }
        let call = Some(call);
        self.send(&Request { id, call });
        // The owner limits the time of a call, and the link's task detects its failure.
        let stopped = |_| Err(LinkError::Broken("the node is stopping".into()));
        let reply = reply.await.unwrap_or_else(stopped)?;
        next.is_open = reply.has_session;
        let session = reply.has_session.then_some(next);
        Ok((reply, session))
    }

    fn send(&self, request: &Request) {
        if self.outgoing.try_send(Frame::new(request, None)).is_err() {
            self.closing.cancel();
        }
    }

    async fn run(
        self: Arc<Self>,
        config: Arc<Config>,
        address: String,
        queue: mpsc::Receiver<Frame>,
    ) {
        let connected = async {
            let dialed = timeout(config.silence_timeout, config.dialer.dial(&address)).await;
            let wire = match dialed.map_err(io::Error::from).flatten() {
                Ok(wire) => wire,
                Err(error) => {
                    tracing::info!(address, %error, "cannot connect to the owner of a database");
                    return LinkError::Unreachable;
                }
            };
            let receive = |message| self.receive(Reply::decode(message)?);
            let queue = (self.outgoing.clone(), queue);
            let error = frames::exchange(wire, queue, config.silence_timeout, receive).await;
            tracing::info!(address, %error, "the link to the owner of a database failed");
            LinkError::Broken(error.to_string())
        };
        let error = tokio::select! {
            error = connected => error,
            () = self.close_when_idle() => return,
            () = self.closing.cancelled() => LinkError::Broken("the link was closed".into()),
        };
        let mut calls = self.calls.lock();
        calls.is_closed = true;
        for caller in calls.open.drain().filter_map(|(_, caller)| caller) {
            let _ = caller.send(Err(error.clone()));
        }
    }

    fn receive(&self, reply: Reply) -> io::Result<()> {
        let caller = self
            .calls
            .lock()
            .open
            .get_mut(&reply.id)
            .and_then(Option::take);
        if let Some(caller) = caller {
            // A caller that has stopped waiting closes the session.
            let _ = caller.send(Ok(reply));
        }
        Ok(())
    }

    async fn close_when_idle(&self) {
        let mut seen = 0;
        loop {
            sleep(IDLE_TIMEOUT).await;
            let mut calls = self.calls.lock();
            if calls.open.is_empty() && calls.last_id == seen {
                calls.is_closed = true;
                return;
            }
            seen = calls.last_id;
        }
    }
}
