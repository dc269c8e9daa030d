//! The dead letters that the dispatcher keeps: storing, listing, replaying and deleting them.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use euston_events::config::SubscriptionKey;
use euston_events::{Event, Refusal, RefusalKind};

use super::accept::TTL_MAX;
use super::batch::{Completion, Step};
use super::subscription::{Config, Drain, Failure, Lane};
use super::{Engine, Id, Output};
use crate::records::{Entry, Envelope, Part};

const DESTINATION: &str = "knativeerrordest";
const CODE: &str = "knativeerrorcode";
const DATA: &str = "knativeerrordata";
/// What Knative reports for an attempt without a response.
const NO_RESPONSE: u32 = 500;
/// The size of a read, and of the entries that are being replayed.
const CHUNK_BYTES: u64 = 512 << 10;
const CHUNK_ENTRIES: usize = 1000;
const URL_CHARS_MAX: usize = 1024;
const MESSAGE_CHARS_MAX: usize = 200;

/// What happens to dead letters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    Replay,
    Delete,
}

impl Failure {
    pub(super) fn describe_in(&self, event: &mut Event) {
        let code = if self.status == 0 {
            NO_RESPONSE
        } else {
            self.status
        };
        event.set(
            DESTINATION,
            self.url.chars().take(URL_CHARS_MAX).collect::<String>(),
        );
        event.set(CODE, code.to_string());
        event.set(DATA, STANDARD.encode(&self.detail));
    }
}

/// One line, for the status.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let detail = String::from_utf8_lossy(&self.detail).replace(char::is_control, " ");
        match (self.status, detail.trim()) {
            (0, detail) => write!(f, "{detail:.MESSAGE_CHARS_MAX$}"),
            (status, "") => write!(f, "status {status}"),
            (status, detail) => write!(f, "status {status}: {detail:.MESSAGE_CHARS_MAX$}"),
        }
    }
}

impl<W> Engine<W> {
    /// Moves an active event to the dead letters. No limit applies, because it frees about as much.
    pub(super) fn keep_dead_letter(
        &mut self,
        id: Id,
        offset: u64,
        mut event: Event,
        failure: &Failure,
    ) -> Option<()> {
        let backlog = self.backlogs.get_mut(&id)?;
        backlog.for_sink.remove(&offset);
        backlog.counts.dead_letter += 1;
        failure.describe_in(&mut event);
        self.move_to(id, Lane::DeadLetters, event);
        self.then(id, Completion::Complete(id, Lane::Events, offset));
        Some(())
    }

    fn move_to(&mut self, id: Id, lane: Lane, event: Event) {
        let envelope = Envelope {
            stored_at: self.now,
            ttl: TTL_MAX,
            event,
            ..Envelope::default()
        };
        self.append(id, lane, Entry::new(&envelope), None);
    }

    /// Where up to `bytes` of the oldest dead letters are.
    pub(crate) fn dead_letter_parts(
        &self,
        key: &SubscriptionKey,
        bytes: u64,
    ) -> Result<Vec<Part>, Refusal> {
        let backlog = self.backlogs.get(&self.id_of(key)?);
        Ok(backlog.map_or_else(Vec::new, |one| one.dead_letters.first_parts(bytes)))
    }

    /// Replays or deletes up to `limit` of the present dead letters, oldest first.
    pub(crate) fn dispose(&mut self, key: &SubscriptionKey, how: Disposal, limit: u64, waiter: W) {
        let id = self.id_of(key);
        let backlog = id.clone().ok().and_then(|id| self.backlogs.get_mut(&id));
        let (Ok(id), Some(backlog)) = (id.clone(), backlog.filter(|one| one.drain.is_none()))
        else {
            let busy = "its dead letters are already being replayed or deleted";
            let refusal = id.err().unwrap_or(RefusalKind::Invalid.because(busy));
            return self
                .outputs
                .push_back(Output::Respond(waiter, Err(refusal)));
        };
        let total = backlog.dead_letters.count().min(limit);
        backlog.drain = Some(Drain {
            replays: how == Disposal::Replay,
            left: total,
            total,
            waiter,
        });
        self.advance(id);
    }

    pub(super) fn advance_dead_letters(&mut self, id: Id, config: &Config) -> Option<()> {
        while self.dispose_next(id, config).is_some() {}
        let backlog = self.backlogs.get_mut(&id)?;
        let is_idle = backlog.dead_letters.taken_count() == 0;
        let drain = backlog.drain.take_if(|drain| drain.left == 0 && is_idle)?;
        self.push_step(id, Step::Save(id));
        self.then(id, Completion::Respond(drain.waiter, drain.total));
        Some(())
    }

    /// Entries complete in order, because none expires during a replay.
    fn dispose_next(&mut self, id: Id, config: &Config) -> Option<()> {
        let backlog = self.backlogs.get_mut(&id)?;
        let (queue, lane) = (&mut backlog.dead_letters, Lane::DeadLetters);
        let is_wanted = match &backlog.drain {
            Some(drain) => drain.left > 0,
            None => {
                self.outages
                    .erasure(queue.oldest_unread()?, config.retention)
                    <= self.now
            }
        };
        let (count, bytes) = queue.active();
        if !is_wanted || count >= CHUNK_ENTRIES || bytes >= CHUNK_BYTES {
            return None;
        }
        let Some((offset, entry)) = queue.take() else {
            // Letters expire one by one, and the rest of a read stays in memory.
            let bytes = if backlog.drain.is_some() {
                CHUNK_BYTES
            } else {
                CHUNK_BYTES / 32
            };
            let parts = queue.begin_read(bytes)?;
            let read = backlog.read_id(id, lane);
            self.outputs.push_back(Output::Read(read, parts));
            return None;
        };
        let replays = backlog.drain.as_ref().is_some_and(|drain| drain.replays);
        match &mut backlog.drain {
            Some(drain) => drain.left -= 1,
            None => backlog.counts.expired += 1,
        }
        if !replays {
            self.complete(id, lane, offset);
            return Some(());
        }
        if let Ok(Envelope { mut event, .. }) = entry.open() {
            for name in [DESTINATION, CODE, DATA] {
                event.attributes.remove(name);
            }
            self.move_to(id, Lane::Events, event);
        }
        self.then(id, Completion::Complete(id, lane, offset));
        Some(())
    }
}
