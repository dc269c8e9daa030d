//! Collects changes into commits, one at a time. All events that arrive during a commit share the next one, in which
//! the namespaces take turns.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use euston_data_log::EventChanges;
use euston_data_log::internal::{SideRecord, SideWrites};
use euston_events::Event;
use euston_events::config::Name;
use euston_shares::Tenant;
use prost::Message;
use rand::Rng;

use super::subscription::{Backlog, Lane};
use super::{Engine, Id, Output};
use crate::queue::Queue;
use crate::records::{self, Entry};

/// Below the data log's limit for a transaction.
const COMMIT_BYTES_MAX: usize = 1920 << 10;
/// Each costs the thread that applies the log a few file operations.
const COMMIT_SUBSCRIPTIONS_MAX: usize = 256;
/// With the records of subscriptions, these stay below the data log's limit.
const COMMIT_WRITES_MAX: usize = 400;
/// A small [`Step::Write`] may exceed a commit's limits, so that it shares the commit of the entries before it.
const WRITE_SLACK_BYTES: usize = 32 << 10;
/// The part of a commit in which results of deliveries precede new events. The rest holds an event of any size.
const RESULT_BYTES_MAX: usize = 256 << 10;
/// How long results of deliveries wait for a commit with new events. A crash repeats the deliveries of about this time.
const RESULT_DELAY: u64 = 50;
/// The bytes and subscriptions after which a namespace's turn ends.
const TURN_MAX: (usize, usize) = (256 << 10, 32);
/// For this time after two namespaces have written, each gets one turn per commit, so that none waits for a large commit.
const CONTENDED_FOR: u64 = 2000;

/// The memory of a step with this entry. The fixed part also bounds their number.
fn step_bytes(entry: &Entry) -> usize {
    entry.length() as usize + 512
}

pub(super) enum Step<W> {
    /// With a sequence number, the entry is dropped unless that is a new one.
    Append(Id, Lane, Entry, Option<u64>),
    Save(Id),
    /// `None` deletes the record.
    Write(SideRecord, Option<Bytes>),
    /// Happens when all earlier steps of its namespace are durable.
    Then(Completion<W>),
}

pub(super) enum Completion<W> {
    Respond(W, u64),
    Complete(Id, Lane, u64),
    Observe(Name, Event),
}

impl<W> Step<W> {
    pub(super) fn into_completion(self) -> Option<Completion<W>> {
        match self {
            Self::Then(completion) => Some(completion),
            _ => None,
        }
    }
}

impl<W> Completion<W> {
    pub(super) fn into_waiter(self) -> Option<W> {
        match self {
            Self::Respond(waiter, _) => Some(waiter),
            _ => None,
        }
    }
}

/// The subscriptions of a commit, and an upper bound for its size.
#[derive(Default)]
struct Selection {
    ids: BTreeSet<Id>,
    writes: SideWrites,
    bytes: usize,
}

impl Selection {
    fn write(&mut self, name: &SideRecord, record: Option<&Bytes>) -> bool {
        let (SideRecord::Outbox(text) | SideRecord::Keys(text)) = name;
        let bytes = self.bytes + text.len() + record.map_or(0, Bytes::len);
        let fits =
            self.writes.len() <= COMMIT_WRITES_MAX && bytes <= COMMIT_BYTES_MAX + WRITE_SLACK_BYTES;
        if fits {
            self.writes.insert(name.clone(), record.cloned());
            self.bytes = bytes;
        }
        fits
    }

    fn add<W>(&mut self, id: Id, backlog: &Backlog<W>, entry_bytes: usize, max: usize) -> bool {
        let mut bytes = self.bytes + entry_bytes;
        if !self.ids.contains(&id) {
            bytes += 2 * backlog.name.len();
            bytes += backlog.queues().map(Queue::record_bytes_max).sum::<usize>();
            if self.ids.len() == COMMIT_SUBSCRIPTIONS_MAX {
                return false;
            }
        }
        if bytes > max {
            return false;
        }
        self.ids.insert(id);
        self.bytes = bytes;
        true
    }
}

impl<W> Engine<W> {
    pub(super) fn mark_dirty(&mut self, id: Id) {
        if let Some(backlog) = self.backlogs.get_mut(&id).filter(|one| !one.is_dirty) {
            backlog.is_dirty = true;
            self.dirty.push_back((id, self.now));
        }
    }

    pub(super) fn append(&mut self, id: Id, lane: Lane, entry: Entry, sequence: Option<u64>) {
        let Some(backlog) = self.backlogs.get_mut(&id) else {
            return;
        };
        let queue = match lane {
            Lane::Events => &mut backlog.events,
            Lane::DeadLetters => &mut backlog.dead_letters,
            Lane::Delay(hold) => backlog
                .delays
                .queues
                .entry(hold)
                .or_insert_with(|| Queue::new(self.random.random())),
        };
        queue.reserve(&entry);
        backlog.used_at = self.now;
        self.step_bytes.add(&backlog.tenant, step_bytes(&entry));
        self.push_step(id, Step::Append(id, lane, entry, sequence));
        self.count_bytes(id, Backlog::bytes);
    }

    /// Drops the entries that wait for a commit, except for dead letters.
    pub(super) fn cancel_appends(&mut self, id: Id) {
        let Some(backlog) = self.backlogs.get_mut(&id) else {
            return;
        };
        self.steps.queue(&backlog.tenant).retain(|step| match step {
            Step::Append(of, lane, entry, _) if *of == id && *lane != Lane::DeadLetters => {
                self.step_bytes.remove(&backlog.tenant, step_bytes(entry));
                if let Some(queue) = backlog.queue(*lane) {
                    queue.unreserve(entry);
                }
                false
            }
            _ => true,
        });
    }

    /// Adds a step for the namespace of a subscription.
    pub(super) fn push_step(&mut self, id: Id, step: Step<W>) {
        if let Some(backlog) = self.backlogs.get(&id) {
            self.steps.queue(&backlog.tenant).push_back(step);
        }
    }

    pub(super) fn then(&mut self, id: Id, completion: Completion<W>) {
        self.push_step(id, Step::Then(completion));
    }

    /// When to call [`Engine::begin_commit`]; `None` if there is nothing to write or a commit is in progress.
    pub(crate) fn next_commit(&self) -> Option<u64> {
        match self.dirty.front() {
            _ if self.committing.is_some() => None,
            _ if self.steps.tenants() > 0 => Some(self.gathering.next_commit()),
            Some(_) if self.is_stopping => Some(0),
            first => first.map(|(_, since)| since + RESULT_DELAY),
        }
    }

    /// Whether everything is stored, and no delivery is in progress.
    pub(crate) fn is_settled(&self) -> bool {
        self.flights.is_empty() && self.committing.is_none() && self.next_commit().is_none()
    }

    /// The changes to commit. Call [`Engine::end_commit`] when they are durable.
    pub(crate) fn begin_commit(&mut self) -> (EventChanges, SideWrites) {
        let (mut selection, mut completions) = (Selection::default(), Vec::new());
        self.select_dirty(&mut selection, RESULT_BYTES_MAX);
        let mut turns = self.steps.tenants();
        while (turns > 0 || self.now >= self.last_turn.1 + CONTENDED_FOR)
            && let Some((tenant, mut steps)) = self.steps.begin()
        {
            if tenant != self.last_turn.0 {
                self.last_turn = (tenant.clone(), self.now);
            }
            let before = steps.len();
            self.take_turn(&tenant, &mut steps, &mut selection, &mut completions);
            let was_served = steps.len() < before;
            self.steps.end(tenant, steps, was_served);
            turns = turns.saturating_sub(1);
            if !was_served {
                break;
            }
        }
        self.select_dirty(&mut selection, COMMIT_BYTES_MAX);
        let mut changes = EventChanges::default();
        for id in &selection.ids {
            self.save(*id, &mut changes);
        }
        self.gathering
            .begin_commit(self.now, self.steps.tenants() == 0);
        self.committing = Some((selection.ids.into_iter().collect(), completions));
        (changes, selection.writes)
    }

    fn take_turn(
        &mut self,
        tenant: &Tenant,
        steps: &mut VecDeque<Step<W>>,
        selection: &mut Selection,
        completions: &mut Vec<Completion<W>>,
    ) {
        let end = (
            selection.bytes + TURN_MAX.0,
            selection.ids.len() + TURN_MAX.1,
        );
        while let Some(step) = steps.front() {
            let (id, bytes) = match step {
                Step::Append(id, _, entry, _) => (Some(*id), entry.bytes.len()),
                Step::Save(id) => (Some(*id), 0),
                Step::Write(name, record) if !selection.write(name, record.as_ref()) => return,
                Step::Write(..) | Step::Then(_) => (None, 0),
            };
            let is_over = selection.bytes >= end.0
                || selection.ids.len() >= end.1
                || selection.writes.len() >= COMMIT_WRITES_MAX;
            if let Some((id, backlog)) = id.and_then(|id| Some((id, self.backlogs.get(&id)?)))
                && (is_over || !selection.add(id, backlog, bytes, COMMIT_BYTES_MAX))
            {
                return;
            }
            match steps.pop_front() {
                Some(Step::Append(id, lane, entry, sequence)) => {
                    self.step_bytes.remove(tenant, step_bytes(&entry));
                    self.stage(id, lane, entry, sequence);
                }
                step => completions.extend(step.and_then(Step::into_completion)),
            }
        }
    }

    fn select_dirty(&mut self, selection: &mut Selection, bytes_max: usize) {
        while let Some((id, _)) = self.dirty.front() {
            if let Some(backlog) = self.backlogs.get_mut(id) {
                if !selection.add(*id, backlog, 0, bytes_max) {
                    return;
                }
                backlog.is_dirty = false;
            }
            self.dirty.pop_front();
        }
    }

    fn stage(&mut self, id: Id, lane: Lane, entry: Entry, sequence: Option<u64>) {
        let date = self.date() / 1000;
        let Some(backlog) = self.backlogs.get_mut(&id).filter(|one| one.owner.is_some()) else {
            return;
        };
        // Schedules count in Unix seconds. A number from a clock that was ahead must not suppress them until that date.
        let last = backlog.sequence;
        if sequence.is_some_and(|new| new == last || (new < last && last <= date)) {
            return backlog.events.unreserve(&entry);
        }
        backlog.sequence = sequence.unwrap_or(backlog.sequence);
        if let Some(queue) = backlog.queue(lane) {
            queue.stage(entry);
        }
    }

    fn save(&mut self, id: Id, changes: &mut EventChanges) {
        let Some(backlog) = self.backlogs.get_mut(&id) else {
            return;
        };
        let is_deleted = backlog.owner.is_none() && backlog.orphaned_at.is_none();
        if is_deleted {
            backlog.events.clear();
            backlog.dead_letters.clear();
            backlog.delays.queues.values_mut().for_each(Queue::clear);
        }
        let record = backlog.save(&mut changes.files, self.can_delay);
        let mut write = |name: String, record: Option<Vec<u8>>| {
            // An object can return with its UID, from a backup of the API. Its new record replaces the deletion of the old one.
            match changes.records.iter_mut().find(|(known, _)| *known == name) {
                Some((_, known)) => *known = record.map(Into::into).or(known.take()),
                None => changes.records.push((name, record.map(Into::into))),
            }
        };
        if is_deleted {
            let name = records::deleted_name(record.backlog.id);
            write(std::mem::replace(&mut backlog.name, name), None);
            if !backlog.has_garbage() {
                return drop(self.backlogs.remove(&id));
            }
        }
        write(backlog.name.clone(), Some(record.encode_to_vec()));
        if backlog.has_garbage() {
            self.mark_dirty(id);
        }
    }

    pub(crate) fn end_commit(&mut self) {
        let (ids, completions) = self.committing.take().unwrap_or_default();
        let mut ids: BTreeSet<Id> = ids.into_iter().collect();
        for id in &ids {
            if let Some(backlog) = self.backlogs.get_mut(id) {
                backlog.events.commit(backlog.pace.window.buffer_bytes());
                backlog.dead_letters.commit(0);
                backlog
                    .delays
                    .queues
                    .values_mut()
                    .for_each(|queue| queue.commit(0));
                backlog.is_stored = true;
            }
        }
        let responses = completions
            .iter()
            .filter(|one| matches!(one, Completion::Respond(..)));
        self.gathering.end_commit(self.now, responses.count());
        for completion in completions {
            match completion {
                Completion::Respond(waiter, count) => {
                    self.outputs.push_back(Output::Respond(waiter, Ok(count)));
                }
                Completion::Observe(broker, event) => {
                    self.outputs.push_back(Output::Accepted(broker, event));
                }
                Completion::Complete(id, lane, offset) => {
                    self.complete(id, lane, offset);
                    ids.insert(id);
                }
            }
        }
        ids.into_iter().for_each(|id| self.advance(id));
    }

    pub(super) fn complete(&mut self, id: Id, lane: Lane, offset: u64) {
        if let Some(queue) = self.backlogs.get_mut(&id).and_then(|one| one.queue(lane)) {
            queue.complete(offset);
            self.mark_dirty(id);
        }
    }
}
