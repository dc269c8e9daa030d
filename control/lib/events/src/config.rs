//! What the controllers tell the dispatcher, and what it reports.

use std::fmt;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;

use crate::{Event, Filter, Refusal};

/// The name of a Broker or a Service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name {
    /// Its namespace.
    pub namespace: String,
    /// Its name there.
    pub name: String,
}

impl Name {
    /// Copies both parts.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// The kinds of objects that have a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// It gets events from a Broker.
    Trigger,
    /// It gets them from [`Dispatch::enqueue`].
    PingSource,
}

impl Kind {
    /// As in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Trigger => "Trigger",
            Self::PingSource => "PingSource",
        }
    }
}

/// Names a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SubscriptionKey {
    /// The kind of its object.
    pub kind: Kind,
    /// The name of its object.
    pub name: Name,
}

/// A Broker's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Other namespaces whose pods may publish; `*` stands for all.
    pub allowed_namespaces: Vec<String>,
    /// By [`Event::size`]; at most [`crate::EVENT_BYTES_MAX`].
    pub event_bytes_max: usize,
    /// Of the backlogs and dead letters of all its Triggers. Each Trigger has its own copy of an event.
    pub backlog_bytes_max: u64,
}

/// A backlog and its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The object's UID. Another one starts an empty backlog.
    pub uid: String,
    /// A Trigger's Broker, in the same namespace. It need not exist.
    pub broker: Option<String>,
    /// Which of the Broker's events it gets.
    pub filter: Filter,
    /// The subscriber's URL. Events wait while there is none.
    pub subscriber: Option<String>,
    /// How they are delivered.
    pub delivery: DeliveryPolicy,
    /// An event becomes a dead letter at this age, and a dead letter is deleted at it.
    pub retention: Duration,
}

/// Knative's `delivery`, with defaults applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryPolicy {
    /// Attempts after the first.
    pub retries: u32,
    /// The delay before the first retry.
    pub backoff_delay: Duration,
    /// Whether the delay doubles with each retry, or is constant.
    pub is_exponential: bool,
    /// Of one attempt.
    pub timeout: Duration,
    /// The URL that gets undeliverable events. Without one, or if that fails too, the dispatcher keeps them.
    pub dead_letter_sink: Option<String>,
}

/// Further settings of a [`Subscription`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Controls {
    /// The most deliveries in flight.
    pub concurrency: Option<u32>,
    /// The least time between the starts of two attempts.
    pub interval: Option<Duration>,
    /// Whether events are sent in structured mode.
    pub is_structured: bool,
    /// Nothing is delivered.
    pub is_paused: bool,
    /// See [`crate::link::Role::Outgoing`].
    pub is_outgoing: bool,
    /// It gets no new events.
    pub is_draining: bool,
    /// It skips the events that a Trigger with one of these names gets.
    pub replaces: Vec<String>,
    /// Former filters. An event of the backlog that passes one of them, but not the present filter, is kept and not delivered.
    pub withheld: Vec<Filter>,
}

/// A [`Status`] with further values of the same moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The counts.
    pub status: Status,
    /// The events of the backlog that wait for their delay or for a retry.
    pub delayed: u64,
    /// The controls that are in force.
    pub phase: Phase,
}

/// Whether a subscription gets and delivers events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// It does both.
    #[default]
    Active,
    /// See [`Controls::is_paused`].
    Paused,
    /// See [`Controls::is_draining`].
    Draining,
    /// It is draining, and no event is in its backlog or being stored.
    Drained,
}

impl Phase {
    /// As in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "Active",
            Self::Paused => "Paused",
            Self::Draining => "Draining",
            Self::Drained => "Drained",
        }
    }
}

/// The state of a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Accepted events that are not delivered yet.
    pub backlog: u64,
    /// Those of them that are neither in flight nor waiting for a retry.
    pub queued: u64,
    /// The size of the backlog and the dead letters, as the quota counts it.
    pub bytes: u64,
    /// When the oldest event of the backlog was accepted.
    pub oldest: Option<SystemTime>,
    /// Failed attempts since the subscription was created.
    pub failures: u64,
    /// Dead letters that the dispatcher keeps.
    pub dead_letters: u64,
    /// The cause of the latest failed attempt on this leader, until an attempt succeeds.
    pub last_error: Option<String>,
}

/// The dispatcher, as the controllers use it. Each leader has a new one, which starts without any configuration.
#[async_trait]
pub trait Dispatch: Send + Sync + 'static {
    /// Adds, changes or removes a Broker. Removing it leaves its Triggers' backlogs.
    fn set_broker(&self, name: &Name, broker: Option<Broker>);

    /// Adds, changes or removes a subscription. Removing it deletes its backlog and dead letters.
    fn set_subscription(&self, key: &SubscriptionKey, subscription: Option<Subscription>);

    /// Adds or changes a subscription together with its controls. The default is for a dispatcher that has none.
    fn set_with_controls(
        &self,
        key: &SubscriptionKey,
        subscription: Subscription,
        _controls: Controls,
    ) {
        self.set_subscription(key, Some(subscription));
    }

    /// Limits the bytes of all backlogs and dead letters in a namespace.
    fn set_quota(&self, namespace: &str, bytes_max: Option<u64>);

    /// Declares that every existing Broker, subscription and quota has been set, from a consistent list. Until then no event is
    /// accepted or delivered. Afterwards the stored backlogs of all other subscriptions are deleted.
    fn set_complete(&self);

    /// `None` while the dispatcher starts, `Some(Ok)` once it can store events, and otherwise why it cannot.
    fn availability(&self) -> Option<Result<(), String>>;

    /// `None` until the subscription gets every matching event that is accepted from now on.
    fn status(&self, key: &SubscriptionKey) -> Option<Status>;

    /// As [`Dispatch::status`], with further values.
    fn progress(&self, key: &SubscriptionKey) -> Option<Progress> {
        Some(Progress {
            status: self.status(key)?,
            ..Progress::default()
        })
    }

    /// Waits until the availability or some statuses have changed since the previous call, and returns the keys of those
    /// statuses. It is meant for one caller, and is safe to cancel.
    async fn changed(&self) -> Vec<SubscriptionKey>;

    /// Adds an event to one backlog, and returns when it is durable. It does nothing unless `sequence` is above that of every
    /// earlier call for the subscription, on any leader.
    ///
    /// # Errors
    /// If the subscription is unknown or full, or the data log is unavailable.
    async fn enqueue(
        &self,
        key: &SubscriptionKey,
        sequence: u64,
        event: Event,
    ) -> Result<(), Refusal>;
}
