//! Routes the events that SQL transactions have committed. An event leaves its record in the outbox after its last copy is
//! in a queue, normally in the same commit. One that its Broker cannot take waits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ahash::AHashMap;
use bytes::Bytes;
use euston_data_log::internal::SideRecord;
use euston_events::config::Name;
use euston_events::outbox::{Entries, Entry};
use euston_events::{Event, RefusalKind};
use euston_shares::Tenant;
use prost::Message;

use super::Engine;
use super::batch::Step;

/// Between attempts for events that wait.
const RETRY_PAUSE: u64 = 500;
/// The refusals of a Broker that end such an attempt. The next one continues with other events.
const REFUSALS_MAX: usize = 64;
/// After a Broker was last missing, its events wait this long for its Triggers.
const TRIGGER_WAIT: u64 = 5000;
/// Events are erased once their namespace has been missing for this long.
const ORPHAN_WAIT: u64 = 600_000;

/// The UID of a namespace, if it exists.
pub(crate) type NamespaceUid<'a> = &'a dyn Fn(&str) -> Option<String>;
/// A record's name, and the index of an entry.
type Place = (Arc<str>, usize);

#[derive(Default)]
pub(super) struct Outbox {
    records: AHashMap<Arc<str>, Record>,
    /// By Broker and the UID of its namespace.
    queues: BTreeMap<(Name, String), Queue>,
    retry_at: u64,
    /// For the records that precede the engine.
    held_until: u64,
}

struct Record {
    tenant: Tenant,
    /// Without entries.
    head: Entries,
    entries: BTreeMap<usize, Entry>,
}

#[derive(Default)]
struct Queue {
    /// Events that have not been offered to the Broker.
    new: Vec<Place>,
    refused: VecDeque<Place>,
    held_until: u64,
    orphaned_at: Option<u64>,
}

impl<W> Engine<W> {
    /// Takes new records, and routes what is due. Returns when to call it again without new ones.
    pub(crate) fn route_outbox(
        &mut self,
        new: Vec<(String, Bytes)>,
        uid_of: NamespaceUid,
    ) -> Result<Option<u64>, prost::DecodeError> {
        if self.is_stopping {
            return Ok(None);
        }
        let (mut due, mut changed) = (BTreeSet::new(), BTreeSet::new());
        for (name, record) in new {
            self.outbox
                .add(name.into(), Entries::decode(record)?, &mut due);
        }
        self.outbox.held_until = 0;
        let is_retry = self.now >= self.outbox.retry_at;
        if is_retry {
            self.outbox.retry_at = self.now + RETRY_PAUSE;
            due.extend(self.outbox.queues.keys().cloned());
        }
        let mut uids = BTreeMap::new();
        for key in due {
            let ((broker, uid), mut queue) =
                (&key, self.outbox.queues.remove(&key).unwrap_or_default());
            let current = uids
                .entry(broker.namespace.clone())
                .or_insert_with(|| uid_of(&broker.namespace));
            let done = match current.as_ref() == Some(uid) {
                true => self.offer_queue(broker, &mut queue, is_retry),
                false => self.expire_queue(broker, &mut queue),
            };
            for (name, index) in done {
                if let Some(record) = self.outbox.records.get_mut(&name) {
                    record.entries.remove(&index);
                    changed.insert(name);
                }
            }
            if !queue.new.is_empty() || !queue.refused.is_empty() {
                self.outbox.queues.insert(key, queue);
            }
        }
        changed.into_iter().for_each(|name| self.rewrite(name));
        Ok((!self.outbox.queues.is_empty()).then_some(self.outbox.retry_at))
    }

    /// Returns the events that have left the queue, as does the next method.
    fn offer_queue(&mut self, broker: &Name, queue: &mut Queue, is_retry: bool) -> Vec<Place> {
        queue.orphaned_at = None;
        if self
            .routes
            .get(broker)
            .is_none_or(|route| route.config.is_none())
        {
            queue.held_until = self.now + TRIGGER_WAIT;
        }
        if self.now < queue.held_until {
            return Vec::new();
        }
        let (mut done, mut refused) = (Vec::new(), Vec::new());
        let mut new = std::mem::take(&mut queue.new).into_iter();
        loop {
            let old = (is_retry && refused.len() < REFUSALS_MAX).then(|| queue.refused.pop_front());
            match old.flatten().or_else(|| new.next()) {
                Some(place) if self.offer(broker, &place) => done.push(place),
                Some(place) => refused.push(place),
                None => break,
            }
        }
        queue.refused.extend(refused);
        done
    }

    fn expire_queue(&mut self, broker: &Name, queue: &mut Queue) -> Vec<Place> {
        if self.now < *queue.orphaned_at.get_or_insert(self.now) + ORPHAN_WAIT {
            return Vec::new();
        }
        let all = Vec::from_iter(queue.new.drain(..).chain(queue.refused.drain(..)));
        self.erasures.push(format!(
            "erasing {} events for the Broker {broker}, whose namespace was deleted",
            all.len()
        ));
        all
    }

    /// `false` if the event must wait.
    fn offer(&mut self, broker: &Name, (name, index): &Place) -> bool {
        let record = self.outbox.records.get(name);
        let Some(entry) = record.and_then(|record| record.entries.get(index)) else {
            return true;
        };
        let event = Event::decode(entry.event.clone());
        let event = event.map_err(|error| RefusalKind::Invalid.because(error.to_string()));
        match event.and_then(|event| self.route_committed(broker, event)) {
            Ok(()) => true,
            // Only a faulty node commits such an event.
            Err(refusal)
                if matches!(refusal.kind(), RefusalKind::Invalid | RefusalKind::TooLarge) =>
            {
                self.erasures.push(format!(
                    "erasing an invalid event for the Broker {broker}: {refusal}"
                ));
                true
            }
            Err(_) => false,
        }
    }

    /// The step has the content of this moment, because events that are routed later are appended after it.
    fn rewrite(&mut self, name: Arc<str>) {
        let Some(record) = self.outbox.records.get(&name) else {
            return;
        };
        let rest = (!record.entries.is_empty()).then(|| {
            let entries = record.entries.values().cloned().collect();
            Entries {
                entries,
                ..record.head.clone()
            }
            .encode_to_vec()
            .into()
        });
        let write = Step::Write(SideRecord::Outbox(name.to_string()), rest);
        self.steps.queue(&record.tenant).push_back(write);
        if record.entries.is_empty() {
            self.outbox.records.remove(&name);
        }
    }
}

impl Outbox {
    /// A cluster without Brokers has no engine, so one that starts without subscriptions may have a Broker that was missing.
    pub(super) fn new(now: u64, has_subscriptions: bool) -> Self {
        let held_until = if has_subscriptions {
            0
        } else {
            now + TRIGGER_WAIT
        };
        Self {
            held_until,
            ..Self::default()
        }
    }

    /// Adds the keys of the record's queues to `due`.
    fn add(&mut self, name: Arc<str>, mut head: Entries, due: &mut BTreeSet<(Name, String)>) {
        let namespace = name.split('/').next().unwrap_or_default();
        let mut entries =
            BTreeMap::from_iter(std::mem::take(&mut head.entries).into_iter().enumerate());
        for (index, entry) in &mut entries {
            // A small event that waits must not keep the memory of its whole commit.
            entry.event = Bytes::copy_from_slice(&entry.event);
            let key = (
                Name::new(namespace, &entry.broker),
                head.namespace_uid.clone(),
            );
            let queue = self.queues.entry(key.clone()).or_default();
            queue.held_until = queue.held_until.max(self.held_until);
            queue.new.push((name.clone(), *index));
            due.insert(key);
        }
        let tenant = Tenant::namespace(namespace);
        self.records.insert(
            name,
            Record {
                tenant,
                head,
                entries,
            },
        );
    }
}
