//! Moves events into and out of the delay queues.

use super::batch::Completion;
use super::subscription::Lane;
use super::{Engine, Id, Output};
use crate::delays::rounded_hold;
use crate::pace::Start;
use crate::records::{Entry, Envelope};

/// Retries that wait in place, which needs no copy. Each enlarges the subscription's record and may keep a file.
const IN_PLACE_MAX: usize = 32;
/// The entries and bytes that a subscription moves at a time.
const MOVING_MAX: (usize, u64) = (1000, 512 << 10);
/// The size of a read, whose rest stays in memory until it is due, and the size for a queue that is [`LATE`].
const READ_BYTES: (u64, u64) = (8 << 10, 256 << 10);
const LATE: u64 = 100;

impl<W> Engine<W> {
    /// Lets an active event wait for its next attempt.
    pub(super) fn retry_at(&mut self, id: Id, offset: u64, entry: &Entry, due: u64) -> Option<()> {
        let backlog = self.backlogs.get_mut(&id)?;
        let stays = !self.can_delay
            || backlog.events.waiting_count() < IN_PLACE_MAX
            || backlog.for_sink.contains_key(&offset);
        if stays {
            backlog.events.wait(offset, due);
            return Some(());
        }
        let (taken, old) = (backlog.events.taken_mut(offset)?, entry.open().ok()?);
        let envelope = Envelope {
            due,
            since: old.since.or(Some(old.stored_at)),
            attempts: taken.attempts,
            refusals: taken.refusals,
            ..old
        };
        self.forward(id, envelope);
        self.then(id, Completion::Complete(id, Lane::Events, offset));
        Some(())
    }

    /// Sets an active event aside. Its retention time continues.
    pub(super) fn withhold(
        &mut self,
        id: Id,
        (offset, start): (u64, Start),
        envelope: Envelope,
    ) -> Option<()> {
        let backlog = self.backlogs.get_mut(&id)?;
        backlog.pace.cancel(start);
        let lane = Lane::Delay(backlog.delays.withheld_key);
        self.append(id, lane, Entry::new(&envelope), None);
        self.then(id, Completion::Complete(id, Lane::Events, offset));
        Some(())
    }

    /// Appends an event to the queue for its remaining time.
    fn forward(&mut self, id: Id, mut envelope: Envelope) {
        envelope.stored_at = self.now;
        let lane = match envelope.due.saturating_sub(self.now) {
            0 => Lane::Events,
            remaining => Lane::Delay(rounded_hold(remaining)),
        };
        self.append(id, lane, Entry::new(&envelope), None);
    }

    /// Forwards the events whose hold has ended.
    pub(super) fn advance_delays(&mut self, id: Id) -> Option<()> {
        let delays = &self.backlogs.get(&id)?.delays;
        let active = delays.queues.values().map(|queue| queue.active());
        let mut moving = active.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        let mut due = Vec::from_iter(delays.due_times().filter(|(due, _)| *due <= self.now));
        due.sort_unstable();
        for (_, hold) in due {
            while moving.0 < MOVING_MAX.0
                && moving.1 < MOVING_MAX.1
                && let Some(bytes) = self.forward_next(id, hold)
            {
                moving = (moving.0 + 1, moving.1 + bytes);
            }
        }
        Some(())
    }

    fn forward_next(&mut self, id: Id, hold: u64) -> Option<u64> {
        self.has_share(&self.backlogs.get(&id)?.tenant, 1)
            .then_some(())?;
        let (backlog, lane) = (self.backlogs.get_mut(&id)?, Lane::Delay(hold));
        let late = self.now.checked_sub(backlog.delays.due_time(hold)?)?;
        let queue = backlog.queue(lane)?;
        let Some((offset, entry)) = queue.take() else {
            let parts = queue.begin_read(if late < LATE {
                READ_BYTES.0
            } else {
                READ_BYTES.1
            })?;
            self.outputs
                .push_back(Output::Read(backlog.read_id(id, lane), parts));
            return None;
        };
        match entry.open() {
            Ok(envelope) => self.forward(id, envelope),
            // The backlog reports it.
            Err(_) => self.append(id, Lane::Events, entry.clone(), None),
        }
        self.then(id, Completion::Complete(id, lane, offset));
        Some(entry.length())
    }
}
