//! The handle of a dispatcher, for the controllers, the links to nodes, and users.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use euston_data_log::{EventFiles, Service};
use euston_events::config::{
    Broker, Controls, Dispatch, Name, Progress, Status, Subscription, SubscriptionKey,
};
use euston_events::link::{
    self, DispatcherFrame, DispatcherMessage, NodeFrame, NodeMessage, Outbox, Published, ToNode,
};
use euston_events::{DELAY_ATTRIBUTE, Event, Refusal, RefusalKind, idempotency};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, broadcast, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::engine::{self, Config, Disposal, Engine, Output, Producer, ReadId, Settings};
use crate::policy::millis;
use crate::records::{DELAYS_SINCE_FEATURE_LEVEL, Entry, KEYS_SINCE_FEATURE_LEVEL, Part};
use crate::subjects::Subjects;

/// How long a request waits for the dispatcher to load, and then for its commit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const LOAD_POLL: Duration = Duration::from_millis(20);
/// For replaying or deleting a whole queue.
const DISPOSAL_TIMEOUT: Duration = Duration::from_secs(3600);
/// Changes of statuses within this time are reported together.
const CHANGE_DELAY: Duration = Duration::from_millis(20);
/// Events that a reader of [`Dispatcher::tail`] may lag behind, before it misses some.
const TAIL_EVENTS_MAX: usize = 256;
const LISTED_MAX: (usize, u64) = (1000, 16 << 20);

/// Where pods are.
pub trait Placement: Send + Sync + 'static {
    /// Whether the node has a pod or a warm standby in the namespace. It is called for each event.
    fn runs_namespace(&self, node: &str, namespace: &str) -> bool;
}

/// The dispatcher of one leader. Clones share it.
#[derive(Clone)]
pub struct Dispatcher(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    pub(crate) data: Service,
    pub(crate) placement: Arc<dyn Placement>,
    /// Wakes [`Dispatcher::run`].
    pub(crate) work: Notify,
    pub(crate) changed: Notify,
    /// The engine's time at an instant.
    epoch: Mutex<(Instant, u64)>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) settings: Settings,
    pub(crate) is_complete: bool,
    pub(crate) is_stopped: bool,
    pub(crate) engine: Option<Engine<Waiter>>,
    pub(crate) files: Option<EventFiles>,
    /// Why there is no engine.
    pub(crate) problem: Option<String>,
    /// Why the engine cannot store new events, although it still delivers.
    pub(crate) storage_problem: Option<String>,
    pub(crate) has_new_availability: bool,
    /// The node and the outbox of each link.
    pub(crate) links: HashMap<u64, (String, Arc<Outbox>)>,
    pub(crate) tails: HashMap<Name, broadcast::Sender<Arc<Event>>>,
    /// For [`Dispatcher::run`]. The engine's windows bound them.
    pub(crate) reads: Vec<(ReadId, Vec<Part>)>,
    /// Until when [`Dispatcher::run`] sleeps.
    pub(crate) sleeps_until: u64,
    subjects: Subjects,
    last_link: u64,
}

/// A request that waits for the engine.
pub(crate) enum Waiter {
    Node(Arc<Outbox>, u64),
    Task(oneshot::Sender<Result<u64, Refusal>>),
}

impl Waiter {
    pub(crate) fn respond(self, result: Result<u64, Refusal>) {
        match self {
            Self::Node(outbox, id) => {
                let refusal = result.err();
                let frame = DispatcherFrame::Published(Published { id, refusal });
                outbox.send(&ToNode::from(frame));
            }
            Self::Task(sender) => drop(sender.send(result)),
        }
    }
}

impl State {
    pub(crate) fn unavailable(&self) -> Refusal {
        let why = self.problem.as_deref().unwrap_or("the leader is changing");
        RefusalKind::Unavailable.because(why)
    }

    /// Why a request fails without an engine, which a cluster without Brokers does not have.
    fn refusal(&self, missing: impl FnOnce(&Settings) -> Option<Refusal>) -> Refusal {
        let missing = self.is_complete.then(|| missing(&self.settings));
        missing.flatten().unwrap_or_else(|| self.unavailable())
    }

    fn perform_outputs(&mut self) {
        let Some(engine) = &mut self.engine else {
            return;
        };
        while let Some(output) = engine.outputs.pop_front() {
            match output {
                Output::Respond(waiter, result) => waiter.respond(result),
                Output::Read(id, parts) => self.reads.push((id, parts)),
                Output::Deliver(link, deliver, role, may_batch) => {
                    let namespace = deliver.namespace.clone();
                    let (id, mut frame) = (deliver.id, DispatcherMessage::default());
                    frame.frame = Some(DispatcherFrame::Deliver(deliver));
                    frame.set_role(role);
                    frame.may_batch_result = may_batch;
                    if !self
                        .links
                        .get(&link)
                        .is_some_and(|(_, to)| to.offer_for(&namespace, &frame))
                    {
                        engine.postpone(link, id, "the connection to the node is congested");
                    }
                }
                Output::Accepted(broker, event) => {
                    let tail = self.tails.get(&broker);
                    if tail.is_none_or(|tail| tail.send(Arc::new(event)).is_err()) {
                        self.tails.remove(&broker);
                        engine.observe(&broker, false);
                    }
                }
            }
        }
    }
}

/// The Unix time in milliseconds.
pub(crate) fn date() -> u64 {
    millis(
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default(),
    )
}

pub(crate) fn can_delay(data: &Service) -> Option<bool> {
    data.servers_have_level(DELAYS_SINCE_FEATURE_LEVEL)
}

/// For any server that accepts an event, because a leader of an earlier release would ignore its delay.
///
/// # Errors
/// If the event has a delay, and such a server is a member.
pub fn check_delay(data: &Service, event: &Event) -> Result<(), Refusal> {
    match event.get(DELAY_ATTRIBUTE).and_then(|_| can_delay(data)) {
        Some(false) => Err(engine::no_delays()),
        _ => Ok(()),
    }
}

/// As [`check_delay`], for an event with an idempotency key.
pub fn check_keys(data: &Service) -> Result<(), Refusal> {
    match data.servers_have_level(KEYS_SINCE_FEATURE_LEVEL) {
        Some(false) => Err(idempotency::unsupported()),
        _ => Ok(()),
    }
}

fn if_no_broker(broker: &Name) -> impl Fn(&Settings) -> Option<Refusal> {
    move |settings| (!settings.brokers.contains_key(broker)).then(|| engine::no_broker(broker))
}

fn if_unknown(key: &SubscriptionKey) -> impl Fn(&Settings) -> Option<Refusal> {
    move |settings| (!settings.subscriptions.contains_key(key)).then(|| engine::unknown(key))
}

impl Shared {
    pub(crate) fn new(data: Service, placement: Arc<dyn Placement>) -> Self {
        Self {
            state: Mutex::default(),
            data,
            placement,
            work: Notify::new(),
            changed: Notify::new(),
            epoch: Mutex::new((Instant::now(), 0)),
        }
    }

    pub(crate) fn now(&self) -> u64 {
        let (instant, time) = *self.epoch.lock();
        time + millis(instant.elapsed())
    }

    pub(crate) fn set_now(&self, now: u64) {
        *self.epoch.lock() = (Instant::now(), now);
    }

    /// Changes the state, and performs what the engine then asks for.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let had_changes = state.engine.as_ref().is_some_and(Engine::has_changes);
        if let Some(engine) = &mut state.engine {
            engine.now = self.now();
            engine.set_date(date());
        }
        let result = change(&mut state);
        state.perform_outputs();
        let Some(engine) = &state.engine else {
            return result;
        };
        if engine.has_changes() && !had_changes {
            self.changed.notify_one();
        }
        let due = engine.next_commit().into_iter().chain(engine.next_tick());
        let is_due = due.min().is_some_and(|due| due < state.sleeps_until);
        if is_due || !state.reads.is_empty() || (engine.is_stopping && engine.is_settled()) {
            state.sleeps_until = 0;
            self.work.notify_one();
        }
        result
    }

    fn receive(&self, (link, node): (u64, &str), outbox: &Arc<Outbox>, message: NodeMessage) {
        let Some(frame) = message.frame else { return };
        self.update(|state| match (frame, &mut state.engine) {
            (NodeFrame::Publish(publish), engine) => {
                let broker = Name {
                    namespace: publish.namespace,
                    name: publish.broker,
                };
                let from = match publish.delivery {
                    Some(id) => Producer::Delivery(link, id),
                    None => Producer::Pod(link, &publish.from_namespace),
                };
                let waiter = Waiter::Node(outbox.clone(), publish.id);
                let key = message.idempotency_key.as_deref();
                match engine {
                    Some(engine) => engine.publish_once(from, &broker, publish.event, key, waiter),
                    None => waiter.respond(Err(state.refusal(if_no_broker(&broker)))),
                }
            }
            (NodeFrame::Delivered(result), Some(engine)) => {
                engine.delivered(link, result, message.retry_after_millis)
            }
            (NodeFrame::Delivered(_), None) => {}
            (NodeFrame::Messaging(frame), _) => {
                let (links, namespace) = (&state.links, frame.namespace.clone());
                let is_allowed = |namespace: &str| self.placement.runs_namespace(node, namespace);
                let mut send = |link, frame| {
                    let frame = ToNode::from(DispatcherFrame::Messaging(frame));
                    links
                        .get(&link)
                        .is_some_and(|(_, to)| to.offer_for(&namespace, &frame))
                };
                state.subjects.receive(link, frame, &is_allowed, &mut send);
            }
        });
    }
}

/// Removes a link when it is dropped.
struct Registration<'a>(&'a Shared, u64);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.update(|state| {
            if let Some((_, outbox)) = state.links.remove(&self.1) {
                outbox.close();
            }
            state.subjects.remove_link(self.1);
            if let Some(engine) = &mut state.engine {
                engine.remove_link(self.1);
            }
        });
    }
}

impl Dispatcher {
    /// Runs the link to a node until it ends or the dispatcher has stopped. It is safe to cancel.
    ///
    /// # Errors
    /// As [`link::exchange`].
    pub async fn serve_link(
        &self,
        node: &str,
        wire: impl AsyncRead + AsyncWrite + Send,
    ) -> io::Result<()> {
        self.serve_replaceable_link(node, wire, &Notify::new())
            .await
    }

    /// As [`Self::serve_link`]. Notifies `replaced` when the node has a new process, which needs a further link.
    pub async fn serve_replaceable_link(
        &self,
        node: &str,
        wire: impl AsyncRead + AsyncWrite + Send,
        replaced: &Notify,
    ) -> io::Result<()> {
        let (outbox, mut greeting) = (Arc::new(Outbox::default()), DispatcherMessage::default());
        (greeting.reads_delays, greeting.reads_keys) = (true, true);
        outbox.send(&greeting);
        let link = self.0.update(|state| {
            state.last_link += 1;
            let link = state.last_link;
            state.links.insert(link, (node.to_owned(), outbox.clone()));
            match &mut state.engine {
                Some(engine) => engine.add_link(link, node),
                None if state.is_stopped => outbox.close(),
                None => {}
            }
            link
        });
        let _registration = Registration(&self.0, link);
        link::exchange(wire, &outbox, |received: NodeMessage| {
            if received.is_replaced {
                self.0.update(|state| {
                    state.subjects.remove_link(link);
                    if let Some(engine) = &mut state.engine {
                        engine.retire_link(link);
                    }
                });
                replaced.notify_one();
            }
            self.0.receive((link, node), &outbox, received);
        })
        .await
    }

    /// Calls `action` once there is an engine.
    async fn when_loaded<T>(
        &self,
        missing: impl Fn(&Settings) -> Option<Refusal>,
        action: impl FnOnce(&mut State) -> Option<T>,
    ) -> Result<T, Refusal> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let (refusal, is_final) = match &*self.0.state.lock() {
                state if state.engine.is_some() => break,
                state => (state.refusal(&missing), state.is_stopped),
            };
            if is_final || refusal.kind() != RefusalKind::Unavailable || Instant::now() > deadline {
                return Err(refusal);
            }
            sleep(LOAD_POLL).await;
        }
        self.0
            .update(|state| action(state).ok_or_else(|| state.unavailable()))
    }

    async fn request(
        &self,
        missing: impl Fn(&Settings) -> Option<Refusal>,
        limit: Duration,
        start: impl FnOnce(&mut Engine<Waiter>, Waiter),
    ) -> Result<u64, Refusal> {
        let (sender, result) = oneshot::channel();
        let start = |state: &mut State| {
            start(state.engine.as_mut()?, Waiter::Task(sender));
            Some(())
        };
        self.when_loaded(missing, start).await?;
        let late = || RefusalKind::Unavailable.because("the data log did not respond in time");
        let result = timeout(limit, result).await.ok().and_then(Result::ok);
        result.unwrap_or_else(|| Err(late()))
    }

    /// Stores a valid event from a user who may publish to the Broker.
    ///
    /// # Errors
    /// A refusal, as for all methods below.
    pub async fn publish(&self, broker: &Name, event: Event) -> Result<(), Refusal> {
        self.publish_once(broker, event, None).await
    }

    /// As [`Self::publish`], but stores nothing if the Broker has recently accepted this idempotency key from the event's source.
    pub async fn publish_once(
        &self,
        broker: &Name,
        event: Event,
        key: Option<&str>,
    ) -> Result<(), Refusal> {
        self.publish_unless_duplicate(broker, event, key)
            .await
            .map(drop)
    }

    /// As [`Self::publish_once`]. Returns whether the key made the event a duplicate.
    #[doc(hidden)]
    pub async fn publish_unless_duplicate(
        &self,
        broker: &Name,
        event: Event,
        key: Option<&str>,
    ) -> Result<bool, Refusal> {
        let publish = |engine: &mut Engine<Waiter>, waiter| {
            engine.publish_once(Producer::User, broker, event, key, waiter);
        };
        let published = self.request(if_no_broker(broker), REQUEST_TIMEOUT, publish);
        Ok(published.await? > 0)
    }

    /// The events that the Broker accepts from now on, until it is deleted or the dispatcher stops.
    pub async fn tail(&self, broker: &Name) -> Result<broadcast::Receiver<Arc<Event>>, Refusal> {
        let subscribe = |state: &mut State| {
            if let Some(refusal) = if_no_broker(broker)(&state.settings) {
                return Some(Err(refusal));
            }
            state.engine.as_mut()?.observe(broker, true);
            let tail = state.tails.entry(broker.clone());
            let tail = tail.or_insert_with(|| broadcast::Sender::new(TAIL_EVENTS_MAX));
            Some(Ok(tail.subscribe()))
        };
        self.when_loaded(if_no_broker(broker), subscribe).await?
    }

    /// The oldest dead letters: up to `limit`, 1,000 and 16 MiB.
    pub async fn dead_letters(
        &self,
        key: &SubscriptionKey,
        limit: usize,
    ) -> Result<Vec<Event>, Refusal> {
        let locate = |state: &mut State| {
            let parts = state.engine.as_ref()?.dead_letter_parts(key, LISTED_MAX.1);
            Some((state.files.clone()?, parts))
        };
        let (files, parts) = self.when_loaded(if_unknown(key), locate).await?;
        let read = files.read(parts?).await;
        let mut bytes =
            read.map_err(|error| RefusalKind::Unavailable.because(error.to_string()))?;
        let events =
            std::iter::from_fn(|| Some(Entry::split_off(&mut bytes).ok()?.open().ok()?.event));
        Ok(events.take(limit.min(LISTED_MAX.0)).collect())
    }

    /// Moves the oldest dead letters to the end of the backlog, and returns their number.
    pub async fn replay(&self, key: &SubscriptionKey, limit: Option<u64>) -> Result<u64, Refusal> {
        self.dispose(key, Disposal::Replay, limit).await
    }

    /// Deletes the oldest dead letters, and returns their number.
    pub async fn purge(&self, key: &SubscriptionKey, limit: Option<u64>) -> Result<u64, Refusal> {
        self.dispose(key, Disposal::Delete, limit).await
    }

    /// Deletes the events that are not delivered yet, and returns their number. Dead letters stay.
    pub async fn purge_backlog(&self, key: &SubscriptionKey) -> Result<u64, Refusal> {
        let purge = |engine: &mut Engine<Waiter>, waiter| engine.purge(key, waiter);
        self.request(if_unknown(key), REQUEST_TIMEOUT, purge).await
    }

    async fn dispose(
        &self,
        key: &SubscriptionKey,
        how: Disposal,
        limit: Option<u64>,
    ) -> Result<u64, Refusal> {
        let dispose = |engine: &mut Engine<Waiter>, waiter| {
            engine.dispose(key, how, limit.unwrap_or(u64::MAX), waiter);
        };
        self.request(if_unknown(key), DISPOSAL_TIMEOUT, dispose)
            .await
    }

    fn set_config(&self, key: &SubscriptionKey, config: Option<Config>) {
        let new = config.map(Arc::new);
        self.configure(|state| {
            let old = match new.clone() {
                Some(new) => state.settings.subscriptions.insert(key.clone(), new),
                None => state.settings.subscriptions.remove(key),
            };
            if let Some(engine) = state.engine.as_mut().filter(|_| old != new) {
                engine.set_subscription(key, new);
            }
        });
    }

    fn configure(&self, change: impl FnOnce(&mut State)) {
        self.0.update(|state| {
            change(state);
            if state.engine.is_none() {
                self.0.work.notify_one();
            }
        });
    }
}

#[async_trait]
impl Dispatch for Dispatcher {
    fn set_broker(&self, name: &Name, broker: Option<Broker>) {
        self.configure(|state| {
            if let Some(engine) = &mut state.engine {
                engine.set_broker(name, broker.clone());
            }
            match broker {
                Some(broker) => drop(state.settings.brokers.insert(name.clone(), broker)),
                None => drop((
                    state.settings.brokers.remove(name),
                    state.tails.remove(name),
                )),
            }
        });
    }

    fn set_subscription(&self, key: &SubscriptionKey, subscription: Option<Subscription>) {
        self.set_config(key, subscription.map(Config::from));
    }

    fn set_with_controls(
        &self,
        key: &SubscriptionKey,
        subscription: Subscription,
        controls: Controls,
    ) {
        self.set_config(
            key,
            Some(Config {
                subscription,
                controls,
            }),
        );
    }

    fn set_quota(&self, namespace: &str, bytes_max: Option<u64>) {
        self.configure(|state| {
            match bytes_max {
                Some(bytes) => state.settings.quotas.insert(namespace.to_owned(), bytes),
                None => state.settings.quotas.remove(namespace),
            };
            if let Some(engine) = &mut state.engine {
                engine.set_quota(namespace, bytes_max);
            }
        });
    }

    fn set_complete(&self) {
        self.configure(|state| state.is_complete = true);
    }

    fn availability(&self) -> Option<Result<(), String>> {
        match &*self.0.state.lock() {
            state if state.engine.is_some() => {
                Some(state.storage_problem.clone().map_or(Ok(()), Err))
            }
            state => state.problem.clone().map(Err),
        }
    }

    fn status(&self, key: &SubscriptionKey) -> Option<Status> {
        Some(self.progress(key)?.status)
    }

    fn progress(&self, key: &SubscriptionKey) -> Option<Progress> {
        self.0.state.lock().engine.as_ref()?.progress(key)
    }

    async fn changed(&self) -> Vec<SubscriptionKey> {
        let has_changes = |state: &State| {
            state.has_new_availability || state.engine.as_ref().is_some_and(Engine::has_changes)
        };
        while !has_changes(&self.0.state.lock()) {
            self.0.changed.notified().await;
        }
        sleep(CHANGE_DELAY).await;
        let mut state = self.0.state.lock();
        state.has_new_availability = false;
        state
            .engine
            .as_mut()
            .map_or_else(Vec::new, Engine::take_changes)
    }

    async fn enqueue(
        &self,
        key: &SubscriptionKey,
        sequence: u64,
        event: Event,
    ) -> Result<(), Refusal> {
        let enqueue =
            |engine: &mut Engine<Waiter>, waiter| engine.enqueue(key, sequence, event, waiter);
        let enqueued = self.request(if_unknown(key), REQUEST_TIMEOUT, enqueue);
        enqueued.await.map(drop)
    }
}
