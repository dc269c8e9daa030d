//! The state of one subscription.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use euston_data_log::FileOp;
use euston_events::config::{Name, Status, Subscription, SubscriptionKey};

use crate::policy::Window;
use crate::queue::Queue;
use crate::records::SubscriptionRecord;

/// One of the two queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Events,
    DeadLetters,
}

pub(crate) struct Backlog<W> {
    /// Of its record.
    pub(super) name: String,
    /// `None` once it is deleted.
    pub(super) owner: Option<Owner>,
    pub(crate) events: Queue,
    pub(crate) dead_letters: Queue,
    pub(crate) counts: Counts,
    pub(super) failures: u64,
    pub(super) sequence: u64,
    pub(super) is_stored: bool,
    pub(super) is_dirty: bool,
    pub(super) window: Window,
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
}

pub(super) struct Owner {
    pub(super) key: SubscriptionKey,
    pub(super) config: Arc<Subscription>,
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
            name,
            owner: None,
            events: Queue::new(events),
            dead_letters: Queue::new(dead_letters),
            counts: Counts::default(),
            failures: 0,
            sequence: 0,
            is_stored: false,
            is_dirty: false,
            window: Window::default(),
            link: None,
            for_sink: HashMap::new(),
            last_error: None,
            drain: None,
            timer: None,
            paused_until: 0,
            used_at: 0,
        }
    }

    pub(super) fn load(name: String, record: SubscriptionRecord) -> Self {
        Self {
            events: Queue::load(record.backlog),
            dead_letters: Queue::load_in_order(record.dead_letters),
            failures: record.failures,
            sequence: record.sequence,
            is_stored: true,
            ..Self::new(name, [0, 0])
        }
    }

    pub(super) fn save(&mut self, files: &mut Vec<FileOp>) -> SubscriptionRecord {
        SubscriptionRecord {
            backlog: self.events.save(files),
            dead_letters: self.dead_letters.save(files),
            failures: self.failures,
            sequence: self.sequence,
        }
    }

    pub(super) fn attach(&mut self, key: &SubscriptionKey, config: Arc<Subscription>) {
        let broker = config.broker.as_ref();
        self.owner = Some(Owner {
            key: key.clone(),
            broker: broker.map(|broker| Name::new(&key.name.namespace, broker)),
            config,
            counted: 0,
        });
    }

    pub(super) fn queue(&mut self, lane: Lane) -> &mut Queue {
        match lane {
            Lane::Events => &mut self.events,
            Lane::DeadLetters => &mut self.dead_letters,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.events.bytes() + self.dead_letters.bytes()
    }

    pub(super) fn has_garbage(&self) -> bool {
        self.events.has_garbage() || self.dead_letters.has_garbage()
    }

    pub(super) fn status(&self) -> Status {
        let time = |millis| UNIX_EPOCH + Duration::from_millis(millis);
        let has_subscriber = self.owner.iter().any(|one| one.config.subscriber.is_some());
        let unread = self.events.count() - self.events.taken_count() as u64;
        Status {
            backlog: self.events.count(),
            queued: if has_subscriber { unread } else { 0 },
            bytes: self.bytes(),
            oldest: self.events.oldest().map(time),
            failures: self.failures,
            dead_letters: self.dead_letters.count(),
            last_error: self.last_error.clone(),
        }
    }
}
