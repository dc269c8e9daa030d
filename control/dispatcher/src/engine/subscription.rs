//! The state of one subscription.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use euston_data_log::FileOp;
use euston_events::Event;
use euston_events::config::{
    Controls, Name, Phase, Progress, Status, Subscription, SubscriptionKey,
};
use euston_shares::Tenant;

use super::{Id, ReadId};
use crate::delays::Delays;
use crate::pace::Pace;
use crate::policy::millis;
use crate::queue::Queue;
use crate::records::{self, SubscriptionRecord};

/// All settings of a subscription.
#[derive(Clone, PartialEq)]
pub(crate) struct Config {
    pub(crate) subscription: Subscription,
    pub(crate) controls: Controls,
}

impl Deref for Config {
    type Target = Subscription;

    fn deref(&self) -> &Subscription {
        &self.subscription
    }
}

impl From<Subscription> for Config {
    fn from(subscription: Subscription) -> Self {
        Self {
            subscription,
            controls: Controls::default(),
        }
    }
}

impl Config {
    pub(super) fn delivers(&self) -> bool {
        self.subscriber.is_some() && !self.controls.is_paused
    }

    pub(super) fn withholds(&self, event: &Event) -> bool {
        self.controls.withheld.iter().any(|one| one.matches(event)) && !self.filter.matches(event)
    }
}

/// One of the queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Events,
    DeadLetters,
    /// With its key in [`Delays`].
    Delay(u64),
}

pub(crate) struct Backlog<W> {
    /// Of its record.
    pub(super) name: String,
    /// `None` once it is deleted, and for an orphan.
    pub(super) owner: Option<Owner>,
    pub(crate) events: Queue,
    pub(crate) dead_letters: Queue,
    pub(super) delays: Delays,
    pub(super) tenant: Tenant,
    pub(crate) counts: Counts,
    pub(super) failures: u64,
    pub(super) sequence: u64,
    pub(super) is_stored: bool,
    pub(super) is_dirty: bool,
    pub(super) pace: Pace,
    /// Deliveries in progress, including those of purged events.
    pub(super) flights: usize,
    /// Whether its latest delivery was short enough to end during a stop.
    pub(super) is_quick: bool,
    /// Identifies the reads that a purge has made obsolete.
    pub(super) purges: u64,
    /// The link for its deliveries, and until when it is used without another check.
    pub(super) link: Option<(u64, u64)>,
    /// By offset: the events that now go to the dead letter sink. A new leader tries the subscriber once more.
    pub(super) for_sink: HashMap<u64, (Failure, u32)>,
    pub(super) last_error: Option<String>,
    pub(super) drain: Option<Drain<W>>,
    /// Its entry in the engine's timers.
    pub(super) timer: Option<u64>,
    /// Nothing is read or delivered before this time.
    pub(super) paused_until: u64,
    /// When it last had a new entry.
    pub(super) used_at: u64,
    /// See [`SubscriptionRecord::orphaned_at`].
    pub(super) orphaned_at: Option<u64>,
    /// [`Counts::expired`] as last logged.
    pub(super) logged_expired: u64,
}

pub(super) struct Owner {
    pub(super) key: SubscriptionKey,
    pub(super) config: Arc<Config>,
    pub(super) broker: Option<Name>,
    /// Its part of the totals of the Broker and the namespace.
    pub(super) counted: u64,
}

/// Results since the engine was loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) delivered: u64,
    pub(crate) failed: u64,
    pub(crate) postponed: u64,
    pub(crate) dead_letter: u64,
    /// Dead letters that were deleted for their age.
    pub(crate) expired: u64,
}

/// Why an event is a dead letter.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) url: String,
    pub(super) status: u32,
    pub(super) detail: Bytes,
}

/// A request to replay or delete dead letters.
pub(super) struct Drain<W> {
    pub(super) replays: bool,
    pub(super) left: u64,
    pub(super) total: u64,
    pub(super) waiter: W,
}

impl<W> Backlog<W> {
    pub(super) fn new(name: String, [events, dead_letters]: [u64; 2]) -> Self {
        Self {
            tenant: Tenant::namespace(records::namespace(&name)),
            name,
            delays: Delays::default(),
            owner: None,
            events: Queue::new(events),
            dead_letters: Queue::new(dead_letters),
            counts: Counts::default(),
            failures: 0,
            sequence: 0,
            is_stored: false,
            is_dirty: false,
            pace: Pace::default(),
            flights: 0,
            is_quick: false,
            purges: 0,
            link: None,
            for_sink: HashMap::new(),
            last_error: None,
            drain: None,
            timer: None,
            paused_until: 0,
            used_at: 0,
            orphaned_at: None,
            logged_expired: 0,
        }
    }

    pub(super) fn load(name: String, record: SubscriptionRecord) -> Self {
        Self {
            events: Queue::load(record.backlog),
            dead_letters: Queue::load(record.dead_letters.rewound()),
            delays: Delays::load(record.delays),
            failures: record.failures,
            sequence: record.sequence,
            orphaned_at: record.orphaned_at,
            is_stored: true,
            ..Self::new(name, [0, 0])
        }
    }

    pub(super) fn save(&mut self, files: &mut Vec<FileOp>, can_delay: bool) -> SubscriptionRecord {
        SubscriptionRecord {
            backlog: self.events.save(files),
            dead_letters: self.dead_letters.save(files),
            failures: self.failures,
            sequence: self.sequence,
            delays: self.delays.save(files),
            can_delay,
            started_at: self.pace.started_at(),
            orphaned_at: self.orphaned_at,
        }
    }

    pub(super) fn attach(&mut self, key: &SubscriptionKey, config: Arc<Config>) {
        let filters = (&config.filter, &config.controls.withheld);
        self.delays.configure(filters, millis(config.retention));
        let broker = config.broker.as_ref();
        self.owner = Some(Owner {
            key: key.clone(),
            broker: broker.map(|broker| Name::new(&key.name.namespace, broker)),
            config,
            counted: 0,
        });
    }

    pub(super) fn queue(&mut self, lane: Lane) -> Option<&mut Queue> {
        match lane {
            Lane::Events => Some(&mut self.events),
            Lane::DeadLetters => Some(&mut self.dead_letters),
            Lane::Delay(hold) => self.delays.queues.get_mut(&hold),
        }
    }

    pub(super) fn queues(&self) -> impl Iterator<Item = &Queue> {
        [&self.events, &self.dead_letters]
            .into_iter()
            .chain(self.delays.queues.values())
    }

    /// For a read of a queue's first unread entries.
    pub(super) fn read_id(&self, id: Id, lane: Lane) -> ReadId {
        ReadId {
            id,
            lane,
            purges: self.purges,
            taken: None,
        }
    }

    /// The events that are not delivered yet.
    pub(crate) fn count(&self) -> u64 {
        self.events.count() + self.delays.count()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.queues().map(Queue::bytes).sum()
    }

    /// The deliveries in progress, with those that wait for a read or a commit.
    pub(super) fn in_flight(&self) -> usize {
        self.events.active().0.max(self.flights)
    }

    pub(super) fn has_garbage(&self) -> bool {
        self.queues().any(Queue::has_garbage)
    }

    pub(super) fn progress(&self, now: u64, calendar_offset: i64) -> Option<Progress> {
        let config = &self.owner.as_ref().filter(|_| self.is_stored)?.config;
        let (controls, mut progress) = (&config.controls, Progress::default());
        let active = self.events.active().0 as u64;
        progress.delayed = self.delays.count() + self.events.delayed_count(now);
        // Further pods would not get the events that the controls hold back.
        let startable = match controls.concurrency {
            _ if !config.delivers() || controls.interval.is_some() => 0,
            Some(max) => u64::from(max).saturating_sub(active),
            None => u64::MAX,
        };
        progress.status = Status {
            backlog: self.count(),
            queued: (self.count() - progress.delayed - active).min(startable),
            bytes: self.bytes(),
            oldest: self
                .events
                .oldest()
                .map(|time| time.saturating_add_signed(calendar_offset))
                .map(|millis| UNIX_EPOCH + Duration::from_millis(millis)),
            failures: self.failures,
            dead_letters: self.dead_letters.count(),
            last_error: self.last_error.clone(),
        };
        let is_empty = self.events.is_empty() && self.delays.queues.values().all(Queue::is_empty);
        progress.phase = match (controls.is_draining, controls.is_paused) {
            (true, _) if is_empty => Phase::Drained,
            (_, true) => Phase::Paused,
            (true, false) => Phase::Draining,
            (false, false) => Phase::Active,
        };
        Some(progress)
    }
}
