//! Drives the gate: sessions report commits and leave their results, and the servers' replies release them.

use super::events::Outgoing;
use super::gate::{Batch, Cause, Gate, Ticket};
use super::handle::Replica;
use super::input::Job;
use super::wal::Position;
use super::{Failure, Response};
use crate::pool::CALL_TIMEOUT;
use euston_platform::clock;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// While this many calls wait for the writer lock, the lock limits the rate, and a batch waits for their commits. Small batches would
/// take CPU time from the transaction that holds the lock.
const QUEUED_WRITERS_MIN: usize = 16;
const BATCH_DELAY: Duration = Duration::from_millis(1);
const BATCH_DELAYS_MAX: usize = 4;

pub(super) struct Output {
    pub(super) gate: Gate,
    pub(super) held: Vec<(Ticket, Response, Responder)>,
    pub(super) events: Outgoing,
}

pub(super) type Responder = oneshot::Sender<Result<Response, Failure>>;

impl Replica {
    /// Waits for commits. Each batch must be followed by [`Self::make_durable`] or a close. `None` once it is closed.
    pub async fn next_batch(&self) -> Option<Batch> {
        loop {
            for _ in
                (0..BATCH_DELAYS_MAX).take_while(|_| self.queued_writers() >= QUEUED_WRITERS_MIN)
            {
                tokio::time::sleep(BATCH_DELAY).await;
            }
            {
                let Output { gate, events, .. } = &mut *self.output.lock();
                let batch = gate.next_batch();
                if batch.is_some() {
                    events.sending = std::mem::take(&mut events.unsent);
                }
                if batch.is_some() || gate.cause().is_some() {
                    return batch;
                }
            }
            self.has_batch.notified().await;
        }
    }

    /// The events of the current batch, which may have no frames.
    #[doc(hidden)]
    pub fn batch_events(&self) -> Vec<u8> {
        self.output.lock().events.sending.clone()
    }

    /// Records how many bytes of events the servers accept; `None` if they cannot store events.
    #[doc(hidden)]
    pub fn set_event_room(&self, bytes: Option<u64>) {
        self.output.lock().events.room = bytes;
    }

    /// Records that the servers have a batch.
    pub fn make_durable(&self, batch: Batch) {
        self.output.lock().events.sending = Vec::new();
        self.update(|gate| gate.make_durable(batch));
    }

    /// Closes it because the servers certainly do not have the current batch.
    pub fn reject_batch(&self, cause: Cause) {
        self.update(|gate| {
            gate.reject_batch();
            gate.close(cause.clone());
        });
        self.close(cause);
    }

    /// Waits until calls need a newer confirmation.
    pub async fn wait_for_renewal(&self) {
        while !self.output.lock().gate.needs_renewal() {
            self.needs_renewal.notified().await;
        }
    }

    /// Records a successful call to the servers that was sent at `sent_at`, and the size limit in its reply.
    pub fn confirm(&self, sent_at: Duration, bytes_max: u64) {
        self.bytes_max.store(bytes_max, Ordering::SeqCst);
        self.update(|gate| gate.confirm(sent_at));
    }

    /// Changes the gate, and sends the results that no longer wait.
    pub(super) fn update(&self, change: impl FnOnce(&mut Gate)) {
        let mut output = self.output.lock();
        let Output { gate, held, .. } = &mut *output;
        change(gate);
        let decided = held.extract_if(.., |(ticket, ..)| gate.verdict(*ticket).is_some());
        let decided = decided.filter_map(|(ticket, response, responder)| {
            Some((gate.verdict(ticket)?, response, responder))
        });
        let decided: Vec<_> = decided.collect();
        drop(output);
        self.is_durable.notify_all();
        for (verdict, response, responder) in decided {
            // Sending fails only if the caller has stopped waiting.
            let _ = responder.send(verdict.map(|()| response));
        }
    }

    /// Fails a job that has not started.
    pub(super) fn refuse(&self, job: Job) {
        let refusal = self.output.lock().gate.cause().map(Cause::refusal);
        let _ = job.responder.send(Err(refusal.unwrap_or(Failure::Repeat)));
    }

    /// To be called before a commit becomes visible.
    pub(super) fn begin_commit(&self) {
        self.output.lock().gate.begin();
    }

    /// Ends the commit that has begun, if any. It wrote nothing.
    pub(super) fn cancel_commit(&self) {
        let gate = &mut self.output.lock().gate;
        if !gate.is_settled() {
            gate.cancel();
            self.has_batch.notify_one();
        }
    }

    /// See [`Gate::settle`]. A statement that has committed events counts as a change.
    pub(super) fn settle(&self, end: Position, committed: &[u8]) -> Option<u64> {
        let Output { gate, events, .. } = &mut *self.output.lock();
        let with_events = (!committed.is_empty()).then(|| gate.begin());
        let commit = gate.settle(end).or(with_events);
        events.unsent.extend_from_slice(committed);
        if !gate.is_durable() {
            self.has_batch.notify_one();
        }
        commit
    }

    /// Waits until all commits are durable. `false` if they will not be.
    pub(super) fn wait_until_durable(&self) -> bool {
        let mut output = self.output.lock();
        let is_pending =
            |output: &mut Output| !output.gate.is_durable() && output.gate.cause().is_none();
        self.is_durable
            .wait_while_for(&mut output, is_pending, CALL_TIMEOUT);
        output.gate.is_durable() && output.gate.cause().is_none()
    }

    /// See [`Gate::ticket`].
    pub(super) fn ticket(&self, own: Option<u64>, is_fresh: bool) -> Ticket {
        let gate = &mut self.output.lock().gate;
        let ticket = gate.ticket(clock::since_boot(), own, is_fresh);
        if gate.needs_renewal() {
            self.needs_renewal.notify_one();
        }
        ticket
    }

    /// Sends a response once the gate allows it. Without a ticket, that is at once unless the replica is closed.
    pub(super) fn respond(&self, ticket: Option<Ticket>, response: Response, responder: Responder) {
        let mut output = self.output.lock();
        let verdict = match ticket.map(|ticket| (ticket, output.gate.verdict(ticket))) {
            Some((ticket, None)) => return output.held.push((ticket, response, responder)),
            Some((_, Some(verdict))) => verdict,
            None => output.gate.cause().map(Cause::refusal).map_or(Ok(()), Err),
        };
        drop(output);
        let _ = responder.send(verdict.map(|()| response));
    }
}
