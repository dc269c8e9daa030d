//! Takes the results of deliveries: replies, retries and dead letter sinks.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use euston_events::link::Delivered;
use euston_events::{Event, RefusalKind};

use super::Engine;
use super::batch::Completion;
use super::deliver::{Flight, QUICK};
use super::subscription::{Config, Failure, Lane};
use crate::pace::Start;
use crate::policy::{self, RETRY_AFTER_MAX, TAKEN_MAX, Verdict};

const DETAIL_BYTES_MAX: usize = 1024;
const TRACE_CONTEXT: [&str; 2] = ["traceparent", "tracestate"];
const TOO_MANY_REQUESTS: u32 = 429;
/// Further refusals of one event probably concern that event, and do not slow the others.
const SLOWING_REFUSALS_MAX: u32 = 3;
/// The events that may wait for the dead letter sink. The dispatcher keeps further ones, which would block the backlog.
const FOR_SINK_MAX: usize = TAKEN_MAX / 2;
/// The pause of an event for which the dead letter sink had no room.
const SINK_PAUSE: u64 = 2000;
/// A `Retry-After` of this length shows in the status at once.
const REPORTED_WAIT_MIN: u64 = 60_000;

impl<W> Engine<W> {
    /// Takes the result of an [`super::Output::Deliver`], and its `Retry-After`.
    pub(crate) fn delivered(&mut self, link: u64, result: Delivered, retry_after: Option<u64>) {
        let is_own = |flight: &Flight| flight.link == link;
        if self.flights.get(&result.id).is_some_and(is_own)
            && let Some(flight) = self.flights.remove(&result.id)
            && let Some(backlog) = self.backlogs.get_mut(&flight.id)
        {
            self.flight_bytes.remove(&backlog.tenant, flight.bytes());
            backlog.flights -= 1;
            let is_purged = backlog.events.taken_mut(flight.offset).is_none();
            if !is_purged {
                self.conclude(
                    &flight,
                    result,
                    retry_after.map(|time| time.min(RETRY_AFTER_MAX)),
                );
            }
            self.advance(flight.id);
        }
    }

    fn conclude(
        &mut self,
        flight: &Flight,
        result: Delivered,
        retry_after: Option<u64>,
    ) -> Option<()> {
        let (id, offset, config) = (flight.id, flight.offset, self.config(flight.id)?);
        let failure = |status, detail: &[u8]| Failure {
            url: flight.url.clone(),
            status,
            detail: Bytes::copy_from_slice(&detail[..detail.len().min(DETAIL_BYTES_MAX)]),
        };
        if result.is_postponed {
            return self.put_back(flight, &failure(result.status, &result.detail));
        }
        let (now, backlog) = (self.now, self.backlogs.get_mut(&id)?);
        let is_for_sink = backlog.for_sink.contains_key(&offset);
        let verdict = policy::verdict(result.status);
        if verdict != Verdict::Delivered {
            let failure = failure(result.status, &result.detail);
            if verdict == Verdict::Retry && !is_for_sink {
                match retry_after {
                    _ if result.status == TOO_MANY_REQUESTS => {
                        return self.slow_down(flight, &failure, retry_after);
                    }
                    Some(_) => backlog
                        .pace
                        .throttle
                        .on_refusal(identify(flight), now, retry_after),
                    None => backlog
                        .pace
                        .window
                        .on_failure(flight.start, now, flight.timeout),
                }
            }
            let delay_min = (verdict == Verdict::Retry).then(|| retry_after.unwrap_or(0));
            return self.fail(flight, failure, delay_min, &config);
        }
        let broker = backlog
            .owner
            .as_ref()?
            .broker
            .as_ref()
            .filter(|_| !is_for_sink);
        let reply = result
            .reply
            .and_then(|reply| Some((broker?.clone(), reply)));
        let has_reply = reply.is_some();
        if let Some((broker, reply)) = reply
            && let Err(refusal) =
                self.route_reply(&broker, continue_trace(reply, flight), flight.descent)
        {
            let detail = format!("the reply was refused: {refusal}");
            let failure = failure(refusal.kind().status().as_u16().into(), detail.as_bytes());
            let delay_min = (refusal.kind() != RefusalKind::Invalid).then_some(0);
            return self.fail(flight, failure, delay_min, &config);
        }
        let backlog = self.backlogs.get_mut(&id)?;
        if is_for_sink {
            backlog.for_sink.remove(&offset);
            backlog.counts.dead_letter += 1;
        } else {
            let in_flight = backlog.in_flight();
            backlog
                .pace
                .window
                .on_success(flight.start, now, in_flight, flight.timeout);
            backlog.pace.throttle.on_success(flight.start, now);
            backlog.is_quick = now <= flight.start.at + QUICK;
            backlog.counts.delivered += 1;
            backlog.last_error = None;
        }
        match has_reply {
            true => self.then(id, Completion::Complete(id, Lane::Events, offset)),
            false => self.complete(id, Lane::Events, offset),
        }
        Some(())
    }

    /// For a delivery that has not started. Its event is the next to be delivered.
    fn put_back(&mut self, flight: &Flight, cause: &Failure) -> Option<()> {
        let backlog = self.backlogs.get_mut(&flight.id)?;
        backlog.counts.postponed += 1;
        // The cause may be the node.
        backlog.link = None;
        if backlog.for_sink.contains_key(&flight.offset) {
            let pause = policy::with_jitter(SINK_PAUSE, &mut self.random);
            backlog.events.wait(flight.offset, self.now + pause);
        } else {
            backlog
                .events
                .wait(flight.offset, flight.entry.stored_at.min(self.now));
            let in_flight = backlog.in_flight();
            backlog.pace.on_shed(flight.start, self.now, in_flight);
        }
        // A subscriber that is busy with other deliveries is healthy.
        if backlog.flights == 0 {
            backlog.last_error = Some(cause.to_string());
        }
        Some(())
    }

    /// For a 429, which uses no retry.
    fn slow_down(
        &mut self,
        flight: &Flight,
        cause: &Failure,
        retry_after: Option<u64>,
    ) -> Option<()> {
        let backlog = self.backlogs.get_mut(&flight.id)?;
        let refusals = &mut backlog.events.taken_mut(flight.offset)?.refusals;
        *refusals = refusals.saturating_add(1);
        let (is_repeated, throttle) =
            (*refusals > SLOWING_REFUSALS_MAX, &mut backlog.pace.throttle);
        if !is_repeated {
            throttle.on_refusal(identify(flight), self.now, retry_after);
        }
        if let Some(wait) = retry_after.filter(|wait| *wait >= REPORTED_WAIT_MIN) {
            backlog.last_error = Some(format!("{cause} (Retry-After: {} s)", wait / 1000));
        } else if backlog.flights == 0 && (is_repeated || throttle.is_blocked(self.now)) {
            backlog.last_error = Some(cause.to_string());
        }
        backlog.counts.postponed += 1;
        let delay = policy::refusal_delay(*refusals).max(retry_after.unwrap_or(0));
        self.retry_after(flight, delay)
    }

    fn retry_after(&mut self, flight: &Flight, delay: u64) -> Option<()> {
        let due = self
            .now
            .saturating_add(policy::with_jitter(delay, &mut self.random));
        self.mark_dirty(flight.id);
        self.retry_at(
            flight.id,
            flight.offset,
            &flight.entry,
            due.min(flight.expiry),
        )
    }

    /// Counts a failed attempt. `delay_min` is `None` if it must not be retried.
    fn fail(
        &mut self,
        flight: &Flight,
        failure: Failure,
        delay_min: Option<u64>,
        config: &Config,
    ) -> Option<()> {
        let (id, offset) = (flight.id, flight.offset);
        self.mark_dirty(id);
        let backlog = self.backlogs.get_mut(&id)?;
        backlog.failures += 1;
        backlog.counts.failed += 1;
        backlog.last_error = Some(failure.to_string());
        let attempts = match backlog.for_sink.get_mut(&offset) {
            Some((_, attempts)) => attempts,
            None => &mut backlog.events.taken_mut(offset)?.attempts,
        };
        *attempts = attempts.saturating_add(1);
        if let Some((delay, min)) = policy::backoff(&config.delivery, *attempts).zip(delay_min) {
            return self.retry_after(flight, delay.max(min));
        }
        let has_sink =
            config.delivery.dead_letter_sink.is_some() && backlog.for_sink.len() < FOR_SINK_MAX;
        let failure = match backlog.for_sink.get(&offset) {
            Some((original, _)) => original.clone(),
            None if !has_sink => failure,
            None => {
                backlog.for_sink.insert(offset, (failure, 0));
                return self.attempt(
                    id,
                    (offset, Start::unpaced(self.now)),
                    flight.entry.clone(),
                    config,
                );
            }
        };
        self.keep_dead_letter(id, offset, flight.entry.open().ok()?.event, &failure)
    }
}

/// A hash of a delivery's event, whose offset changes in a delay queue, and its start.
fn identify(flight: &Flight) -> (u64, Start) {
    let (event, mut hasher) = (
        flight.entry.open().unwrap_or_default().event,
        DefaultHasher::new(),
    );
    (event.attributes, event.data).hash(&mut hasher);
    (hasher.finish(), flight.start)
}

/// Gives a reply without a trace context that of its cause.
fn continue_trace(mut reply: Event, flight: &Flight) -> Event {
    if reply.get(TRACE_CONTEXT[0]).is_none()
        && let Ok(mut cause) = flight.entry.open()
    {
        let context = TRACE_CONTEXT.map(|name| cause.event.attributes.remove_entry(name));
        reply.attributes.extend(context.into_iter().flatten());
    }
    reply
}
