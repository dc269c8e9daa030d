//! Delivers events: attempts, retries, replies and dead letter sinks.

use std::sync::Arc;

use bytes::Bytes;
use euston_events::config::Subscription;
use euston_events::link::{Deliver, Delivered};
use euston_events::{Event, RefusalKind};
use rand::Rng;

use super::batch::Completion;
use super::subscription::{Backlog, Failure, Lane};
use super::{Engine, Id, Output, ReadId};
use crate::policy::{self, TAKEN_MAX, Verdict, millis};
use crate::records::{Entry, Envelope};

/// A subscription starts no delivery while it has this many bytes in flight.
const ACTIVE_BYTES_MAX: u64 = 4 << 20;
/// Above these totals, each subscription is limited to [`REDUCED`].
const FLIGHTS_MAX: (usize, u64) = (20_000, 64 << 20);
const REDUCED: (usize, u64) = (8, 256 << 10);
/// The pause after an attempt that does not count, between checks of a link, and while a subscription is blocked.
const PAUSE: u64 = 1000;
/// The pause after a failed read.
const READ_PAUSE: u64 = 5000;
/// How much later than its timeout a node may report on a delivery.
const REPORT_GRACE: u64 = 15_000;
/// The last file of an empty queue is removed after this time.
const TRIM_AFTER: u64 = 30_000;
const DETAIL_BYTES_MAX: usize = 1024;
const TRACE_CONTEXT: [&str; 2] = ["traceparent", "tracestate"];

/// A delivery in progress.
pub(super) struct Flight {
    pub(super) id: Id,
    pub(super) link: u64,
    pub(super) ttl: u32,
    offset: u64,
    entry: Entry,
    url: String,
    began: u64,
    timeout: u64,
}

impl Flight {
    pub(super) fn length(&self) -> u64 {
        self.entry.length()
    }
}

impl<W> Engine<W> {
    pub(crate) fn add_link(&mut self, link: u64, node: &str) {
        self.links.insert(link, node.to_owned());
        if self.links.len() == 1 {
            let waiting = self
                .backlogs
                .iter()
                .filter(|(_, one)| one.events.count() > 0);
            for id in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.advance(id);
            }
        }
    }

    pub(crate) fn remove_link(&mut self, link: u64) {
        self.links.remove(&link);
        self.abandon(|flight| flight.link == link);
    }

    pub(super) fn abandon_late_flights(&mut self) {
        let now = self.now;
        if now >= self.flights_checked_until {
            self.flights_checked_until = now + REPORT_GRACE;
            self.abandon(|flight| now > flight.began.saturating_add(flight.timeout) + REPORT_GRACE);
        }
    }

    fn abandon(&mut self, is_lost: impl Fn(&Flight) -> bool) {
        let lost = self.flights.iter().filter(|(_, flight)| is_lost(flight));
        for (id, link) in lost.map(|(id, one)| (*id, one.link)).collect::<Vec<_>>() {
            self.postpone(link, id, "the node did not report the result");
        }
    }

    /// Ends a delivery without counting the attempt.
    pub(crate) fn postpone(&mut self, link: u64, id: u64, why: &'static str) {
        let result = Delivered {
            id,
            detail: Bytes::from_static(why.as_bytes()),
            is_postponed: true,
            ..Delivered::default()
        };
        self.delivered(link, result);
    }

    fn config(&self, id: Id) -> Option<Arc<Subscription>> {
        Some(self.backlogs.get(&id)?.owner.as_ref()?.config.clone())
    }

    /// Starts what a subscription can do now, and sets its timer.
    pub(super) fn advance(&mut self, id: Id) {
        let Some(config) = self.config(id) else {
            return;
        };
        let is_paused = |backlog: &Backlog<W>| self.now < backlog.paused_until;
        if !self.is_stopping && !self.backlogs.get(&id).is_some_and(is_paused) {
            while self.start_next(id, &config).is_some() {}
            self.advance_dead_letters(id, &config);
        }
        self.trim(id);
        self.count_bytes(id, Backlog::bytes);
        self.changed.insert(id);
        self.set_timer(id, &config);
    }

    fn can_deliver(&self, config: &Subscription) -> bool {
        config.subscriber.is_some() && !self.links.is_empty()
    }

    fn start_next(&mut self, id: Id, config: &Subscription) -> Option<()> {
        let (now, can_deliver) = (self.now, self.can_deliver(config));
        let is_ready = |since: u64| can_deliver || expiry(config, since) <= now;
        let backlog = self.backlogs.get_mut(&id)?;
        let limit = match self.flights.len() > FLIGHTS_MAX.0 || self.flight_bytes > FLIGHTS_MAX.1 {
            true => REDUCED,
            false => (backlog.window.size, ACTIVE_BYTES_MAX),
        };
        let (events, lane) = (&mut backlog.events, Lane::Events);
        let (count, bytes) = events.active();
        if count >= limit.0 || bytes >= limit.1 || !is_ready(events.oldest()?) {
            return None;
        }
        if let Some((offset, parts)) = events.take_due(now) {
            let offset = Some(offset);
            let read = ReadId { id, lane, offset };
            self.outputs.push_back(Output::Read(read, parts));
            return Some(());
        }
        if events.taken_count() >= TAKEN_MAX || !is_ready(events.oldest_unread()?) {
            return None;
        }
        let Some((offset, entry)) = events.take() else {
            let parts = events.begin_read(backlog.window.buffer_bytes())?;
            let offset = None;
            let read = ReadId { id, lane, offset };
            self.outputs.push_back(Output::Read(read, parts));
            return None;
        };
        self.attempt(id, offset, entry, config)
    }

    /// Takes the result of an [`Output::Read`].
    pub(crate) fn read(&mut self, read: ReadId, result: Result<Bytes, String>) {
        let ReadId { id, lane, offset } = read;
        let (Some(config), Some(backlog)) = (self.config(id), self.backlogs.get_mut(&id)) else {
            return;
        };
        let mut bytes = result.clone().unwrap_or_default();
        let is_valid = match offset.map(|offset| (offset, Entry::split_off(&mut bytes))) {
            None => backlog.queue(lane).end_read(bytes),
            Some((offset, Ok(entry))) => {
                self.attempt(id, offset, entry, &config);
                true
            }
            Some((offset, Err(_))) => {
                backlog.events.wait(offset, self.now);
                false
            }
        };
        if let Some(backlog) = self.backlogs.get_mut(&id).filter(|_| !is_valid) {
            backlog.last_error = Some(result.err().unwrap_or("a stored event is invalid".into()));
            backlog.paused_until = self.now + READ_PAUSE;
        }
        self.advance(id);
    }

    /// Sends an active entry to the subscriber or the dead letter sink, or makes it a dead letter.
    fn attempt(&mut self, id: Id, offset: u64, entry: Entry, config: &Subscription) -> Option<()> {
        let (now, link, flight_id) = (self.now, self.choose_link(id), self.next_id());
        let backlog = self.backlogs.get_mut(&id)?;
        let Ok(Envelope { ttl, mut event, .. }) = entry.open() else {
            backlog.last_error = Some("a stored event is invalid".into());
            backlog.events.wait(offset, now + READ_PAUSE);
            return Some(());
        };
        let failure = backlog.for_sink.get(&offset).map(|(failure, _)| failure);
        let url = match failure {
            Some(_) => config.delivery.dead_letter_sink.clone(),
            None => config.subscriber.clone(),
        };
        if expiry(config, entry.stored_at) <= now || (failure.is_some() && url.is_none()) {
            let failure = failure.cloned().unwrap_or_else(|| Failure {
                url: url.unwrap_or_default(),
                status: 0,
                detail: Bytes::from_static(b"it was not delivered within the retention time"),
            });
            return self.keep_dead_letter(id, offset, event, &failure);
        }
        let Some((url, link)) = url.zip(link).filter(|_| !self.is_stopping) else {
            backlog.events.wait(offset, now + PAUSE);
            return Some(());
        };
        if let Some(failure) = failure {
            failure.describe_in(&mut event);
        }
        let (name, timeout) = (
            &backlog.owner.as_ref()?.key.name,
            millis(config.delivery.timeout),
        );
        let deliver = Deliver {
            id: flight_id,
            namespace: name.namespace.clone(),
            name: name.name.clone(),
            broker: config.broker.clone().unwrap_or_default(),
            url: url.clone(),
            event,
            timeout_millis: timeout,
            wants_reply: failure.is_none() && config.broker.is_some(),
        };
        self.outputs.push_back(Output::Deliver(link, deliver));
        self.flight_bytes += entry.length();
        let flight = Flight {
            id,
            link,
            ttl,
            offset,
            entry,
            url,
            began: now,
            timeout,
        };
        self.flights.insert(flight_id, flight);
        Some(())
    }

    /// Prefers a node that runs the subscription's namespace, because it may run the subscriber and can read its data anyway.
    fn choose_link(&mut self, id: Id) -> Option<u64> {
        let backlog = self.backlogs.get_mut(&id)?;
        let namespace = &backlog.owner.as_ref()?.key.name.namespace;
        let is_near = |node: &String| (self.runs_namespace)(node, namespace);
        let current = backlog
            .link
            .and_then(|(link, until)| Some((link, until, self.links.get(&link)?)));
        let link = match current {
            Some((link, until, _)) if self.now < until => return Some(link),
            Some((link, _, node)) if is_near(node) && backlog.last_error.is_none() => link,
            _ => {
                let first = self.random.random_range(0..self.links.len().max(1));
                let mut all = self.links.iter().cycle().skip(first).take(self.links.len());
                let near = all.clone().find(|(_, node)| is_near(node));
                *near.or_else(|| all.next())?.0
            }
        };
        backlog.link = Some((link, self.now + PAUSE));
        Some(link)
    }

    /// Takes the result of an [`Output::Deliver`].
    pub(crate) fn delivered(&mut self, link: u64, result: Delivered) {
        let is_own = |flight: &Flight| flight.link == link;
        if self.flights.get(&result.id).is_some_and(is_own)
            && let Some(flight) = self.flights.remove(&result.id)
        {
            self.flight_bytes -= flight.length();
            self.conclude(&flight, result);
            self.advance(flight.id);
        }
    }

    fn conclude(&mut self, flight: &Flight, result: Delivered) -> Option<()> {
        let (id, offset, config) = (flight.id, flight.offset, self.config(flight.id)?);
        let mut verdict = policy::verdict(result.status);
        let detail = &result.detail[..result.detail.len().min(DETAIL_BYTES_MAX)];
        let mut failure = Failure {
            url: flight.url.clone(),
            status: result.status,
            detail: Bytes::copy_from_slice(detail),
        };
        let backlog = self.backlogs.get_mut(&id)?;
        if result.is_postponed {
            backlog.counts.postponed += 1;
            backlog.last_error = Some(failure.to_string());
            backlog.window.on_failure();
            backlog.events.wait(offset, self.now + PAUSE);
            return Some(());
        }
        let is_for_sink = backlog.for_sink.contains_key(&offset);
        let broker = backlog.owner.as_ref()?.broker.as_ref();
        let reply = result
            .reply
            .filter(|_| verdict == Verdict::Delivered && !is_for_sink);
        let reply = reply.and_then(|reply| Some((broker?.clone(), reply)));
        let has_reply = reply.is_some();
        if let Some((broker, reply)) = reply
            && let Err(refusal) = self.route_reply(
                &broker,
                continue_trace(reply, flight),
                flight.ttl.saturating_sub(1),
            )
        {
            failure.status = refusal.kind().status().as_u16().into();
            failure.detail = format!("the reply was refused: {refusal}").into();
            verdict = match refusal.kind() {
                RefusalKind::Invalid => Verdict::Rejected,
                _ => Verdict::Retry,
            };
        }
        if verdict != Verdict::Delivered {
            return self.fail(flight, failure, verdict, &config);
        }
        let backlog = self.backlogs.get_mut(&id)?;
        if backlog.for_sink.remove(&offset).is_some() {
            backlog.counts.dead_letter += 1;
        } else {
            let (took, in_flight) = (self.now - flight.began, backlog.events.active().0);
            backlog.window.on_success(took, in_flight, flight.timeout);
            backlog.counts.delivered += 1;
            backlog.last_error = None;
        }
        match has_reply {
            true => self.then(Completion::Complete(id, Lane::Events, offset)),
            false => self.complete(id, Lane::Events, offset),
        }
        Some(())
    }

    fn fail(
        &mut self,
        flight: &Flight,
        failure: Failure,
        verdict: Verdict,
        config: &Subscription,
    ) -> Option<()> {
        let (id, offset) = (flight.id, flight.offset);
        self.mark_dirty(id);
        let backlog = self.backlogs.get_mut(&id)?;
        backlog.failures += 1;
        backlog.counts.failed += 1;
        backlog.last_error = Some(failure.to_string());
        if verdict == Verdict::Retry {
            backlog.window.on_failure();
        }
        let attempts = match backlog.for_sink.get_mut(&offset) {
            Some((_, attempts)) => attempts,
            None => &mut backlog.events.taken_mut(offset)?.attempts,
        };
        *attempts = attempts.saturating_add(1);
        let delay = policy::backoff(&config.delivery, *attempts);
        if let Some(delay) = delay.filter(|_| verdict == Verdict::Retry) {
            let due = self.now.saturating_add(delay);
            backlog
                .events
                .wait(offset, due.min(expiry(config, flight.entry.stored_at)));
            return Some(());
        }
        let failure = match backlog.for_sink.get(&offset) {
            Some((original, _)) => original.clone(),
            None if config.delivery.dead_letter_sink.is_none() => failure,
            None => {
                backlog.for_sink.insert(offset, (failure, 0));
                return self.attempt(id, offset, flight.entry.clone(), config);
            }
        };
        self.keep_dead_letter(id, offset, flight.entry.open().ok()?.event, &failure)
    }

    fn trim(&mut self, id: Id) -> Option<()> {
        let backlog = self.backlogs.get_mut(&id)?;
        if self.now < backlog.used_at + TRIM_AFTER {
            return None;
        }
        let queues = [&mut backlog.events, &mut backlog.dead_letters].into_iter();
        let mut is_trimmed = false;
        for queue in queues.filter(|queue| queue.can_trim()) {
            queue.clear();
            is_trimmed = true;
        }
        if backlog.events.count() == 0 {
            backlog.window = policy::Window::default();
        }
        is_trimmed.then(|| self.mark_dirty(id))
    }

    fn set_timer(&mut self, id: Id, config: &Subscription) -> Option<()> {
        let (now, can_deliver) = (self.now, self.can_deliver(config));
        let backlog = self.backlogs.get_mut(&id)?;
        let (events, dead_letters) = (&backlog.events, &backlog.dead_letters);
        let times = [
            events.next_due().filter(|_| can_deliver),
            events.oldest().map(|since| expiry(config, since)),
            dead_letters.oldest().map(|since| expiry(config, since)),
            (events.can_trim() || dead_letters.can_trim()).then_some(backlog.used_at + TRIM_AFTER),
            (backlog.paused_until > now).then_some(backlog.paused_until),
        ];
        // What is overdue waits for another call, which normally comes sooner.
        let times = times.into_iter().flatten();
        let due = times
            .map(|due| if due > now { due } else { now + PAUSE })
            .min();
        // An earlier timer stays, so that most events change none.
        let due = due.filter(|due| backlog.timer.is_none_or(|set| set <= now || *due < set))?;
        if let Some(set) = backlog.timer.replace(due) {
            self.timers.remove(&(set, id));
        }
        self.timers.insert((due, id));
        Some(())
    }
}

/// When an entry that was stored at `since` has reached the retention time.
pub(super) fn expiry(config: &Subscription, since: u64) -> u64 {
    since.saturating_add(millis(config.retention))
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
