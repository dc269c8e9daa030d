//! Starts deliveries: limits, links and timers.

use std::sync::Arc;

use bytes::Bytes;
use euston_events::link::{Deliver, Delivered, Role};
use rand::Rng;

use super::accept::Descent;
use super::subscription::{Backlog, Config, Failure, Lane};
use super::{Engine, Id, Output, ReadId};
use crate::pace::Start;
use crate::policy::{TAKEN_MAX, millis};
use crate::records::{Entry, Lineage};

/// A subscription starts no delivery while it has this many bytes in flight. Every namespace may have as many.
const ACTIVE_BYTES_MAX: u64 = 4 << 20;
/// Of all deliveries. The subscriptions of a namespace that has used its share are limited to [`REDUCED`].
pub(super) const FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Counted for each delivery beside its event, which also bounds their number.
const FLIGHT_BYTES: usize = 3 << 10;
const REDUCED: (usize, u64) = (8, 256 << 10);
/// The pause between checks of a link, and while a subscription is blocked.
const PAUSE: u64 = 1000;
/// A delivery up to this long ends during a stop.
pub(super) const QUICK: u64 = 1000;
/// The pause after a failed read.
const READ_PAUSE: u64 = 5000;
/// How much later than its timeout a node may report on a delivery, which may first wait 65 s for a pod.
const REPORT_GRACE: u64 = 80_000;
const REPORT_CHECK: u64 = 15_000;
/// Beyond this many deliveries in flight, results may share a write of the link. The window grows to make up for their wait.
const PROMPT_MAX: usize = 4;
/// The last file of an empty queue is removed after this time.
const TRIM_AFTER: u64 = 30_000;

/// A delivery in progress.
pub(super) struct Flight {
    pub(super) id: Id,
    pub(super) link: u64,
    /// For its reply.
    pub(super) descent: Descent,
    pub(super) offset: u64,
    pub(super) entry: Entry,
    /// When the event's retention time ends.
    pub(super) expiry: u64,
    pub(super) url: String,
    pub(super) start: Start,
    pub(super) timeout: u64,
}

impl Flight {
    pub(super) fn bytes(&self) -> usize {
        self.entry.bytes.len() + FLIGHT_BYTES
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

    /// The link gets no further deliveries.
    pub(crate) fn retire_link(&mut self, link: u64) {
        self.retired_links.extend(self.links.remove_entry(&link));
    }

    pub(crate) fn remove_link(&mut self, link: u64) {
        self.retired_links.remove(&link);
        self.links.remove(&link);
        self.abandon(|flight| flight.link == link);
    }

    pub(super) fn abandon_late_flights(&mut self) {
        let now = self.now;
        if now >= self.flights_checked_until {
            self.flights_checked_until = now + REPORT_CHECK;
            self.abandon(|flight| {
                now > flight.start.at.saturating_add(flight.timeout) + REPORT_GRACE
            });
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
        self.delivered(link, result, None);
    }

    pub(super) fn config(&self, id: Id) -> Option<Arc<Config>> {
        Some(self.owner(id)?.config.clone())
    }

    /// Starts what a subscription can do now, and sets its timer.
    pub(super) fn advance(&mut self, id: Id) {
        let Some(config) = self.config(id) else {
            return self.advance_orphan(id);
        };
        let is_paused = |backlog: &Backlog<W>| self.now < backlog.paused_until;
        if !self.is_stopping && !self.backlogs.get(&id).is_some_and(is_paused) {
            while self.start_next(id, &config).is_some() {}
            self.advance_delays(id);
            self.advance_dead_letters(id, &config);
        }
        self.trim(id);
        self.count_bytes(id, Backlog::bytes);
        self.changed.insert(id);
        self.set_timer(id, &config);
    }

    /// When a subscription may start a delivery; `None` until something else changes.
    fn next_start(&self, backlog: &Backlog<W>, config: &Config) -> Option<u64> {
        let is_open =
            config.delivers() && !self.links.is_empty() && (backlog.is_quick || !self.is_finishing);
        backlog
            .pace
            .next_start(backlog.in_flight(), &config.controls)
            .filter(|_| is_open)
    }

    fn has_memory(&self, backlog: &Backlog<W>) -> bool {
        let ((count, bytes), tenant) = (backlog.events.active(), &backlog.tenant);
        let has_share = || {
            self.flight_bytes.held(tenant).0 < ACTIVE_BYTES_MAX as usize
                || self.flight_bytes.admits(tenant, 1)
        };
        (count < REDUCED.0 && bytes < REDUCED.1) || (bytes < ACTIVE_BYTES_MAX && has_share())
    }

    /// Whether a stop would now interrupt a delivery.
    pub(crate) fn has_long_flights(&self) -> bool {
        let is_quick = |id| self.backlogs.get(id).is_some_and(|one| one.is_quick);
        self.flights
            .values()
            .any(|one| self.now > one.start.at + QUICK || !is_quick(&one.id))
    }

    fn start_next(&mut self, id: Id, config: &Config) -> Option<()> {
        let (now, backlog) = (self.now, self.backlogs.get(&id)?);
        let (events, in_flight) = (&backlog.events, backlog.in_flight());
        let may_start = self.next_start(backlog, config).is_some_and(|at| at <= now);
        let is_expired = |since| self.outages.expiry(since, config.retention) <= now;
        let due = events.first_due(now).map(|one| one.stored_at);
        let due = due.filter(|since| may_start || is_expired(*since));
        let since = due.or(events
            .oldest_unread()
            .filter(|_| events.taken_count() < TAKEN_MAX))?;
        if !(may_start || is_expired(since)) || !self.has_memory(backlog) {
            return None;
        }
        let backlog = self.backlogs.get_mut(&id)?;
        let (mut read, bytes) = (
            backlog.read_id(id, Lane::Events),
            backlog.pace.window.buffer_bytes(),
        );
        let mut start = || match is_expired(since) {
            true => Start::unpaced(now),
            false => backlog.pace.start(now, in_flight, &config.controls),
        };
        if due.is_some() {
            let (offset, parts) = backlog.events.take_due(now)?;
            read.taken = Some((offset, start()));
            self.outputs.push_back(Output::Read(read, parts));
            return Some(());
        }
        let Some((offset, entry)) = backlog.events.take() else {
            let parts = backlog.events.begin_read(bytes)?;
            self.outputs.push_back(Output::Read(read, parts));
            return None;
        };
        let taken = (offset, start());
        self.attempt(id, taken, entry, config)
    }

    /// Takes the result of an [`Output::Read`].
    pub(crate) fn read(&mut self, read: ReadId, result: Result<Bytes, String>) {
        let ReadId {
            id,
            lane,
            purges,
            taken,
        } = read;
        let (Some(config), Some(backlog)) = (self.config(id), self.backlogs.get_mut(&id)) else {
            return;
        };
        if purges != backlog.purges && lane != Lane::DeadLetters {
            return;
        }
        let mut bytes = result.clone().unwrap_or_default();
        let is_valid = match taken.map(|taken| (taken, Entry::split_off(&mut bytes))) {
            None => backlog
                .queue(lane)
                .is_none_or(|queue| queue.end_read(bytes)),
            Some((taken, Ok(entry))) => {
                self.attempt(id, taken, entry, &config);
                true
            }
            Some(((offset, _), Err(_))) => {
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
    pub(super) fn attempt(
        &mut self,
        id: Id,
        (offset, start): (u64, Start),
        mut entry: Entry,
        config: &Config,
    ) -> Option<()> {
        let (now, link, flight_id) = (self.now, self.choose_link(id), self.next_id());
        let backlog = self.backlogs.get_mut(&id)?;
        entry.stored_at = backlog.events.taken_mut(offset)?.stored_at;
        let Ok(mut envelope) = entry.open() else {
            backlog.last_error = Some("a stored event is invalid".into());
            backlog.events.wait(offset, now + READ_PAUSE);
            return Some(());
        };
        let taken = backlog.events.taken_mut(offset)?;
        taken.attempts = taken.attempts.max(envelope.attempts);
        taken.refusals = taken.refusals.max(envelope.refusals);
        let since = *envelope.since.get_or_insert(envelope.stored_at);
        let expiry = self.outages.expiry(since, config.retention);
        let failure = backlog.for_sink.get(&offset).map(|(failure, _)| failure);
        if config.withholds(&envelope.event) && now < expiry && failure.is_none() && self.can_delay
        {
            // Its queue holds it for the retention time.
            envelope.stored_at = expiry - millis(config.retention);
            return self.withhold(id, (offset, start), envelope);
        }
        let (mut event, controls) = (envelope.event, &config.controls);
        let url = match failure {
            Some(_) => config.delivery.dead_letter_sink.clone(),
            None => config.subscriber.clone(),
        };
        if expiry <= now || (failure.is_some() && url.is_none()) {
            let failure = failure.cloned().unwrap_or_else(|| Failure {
                url: url.unwrap_or_default(),
                status: 0,
                detail: Bytes::from_static(b"it was not delivered within the retention time"),
            });
            backlog.pace.cancel(start);
            return self.keep_dead_letter(id, offset, event, &failure);
        }
        let Some((url, link)) = url
            .zip(link)
            .filter(|_| !self.is_stopping && !controls.is_paused)
        else {
            backlog.events.wait(offset, now + PAUSE);
            return Some(());
        };
        if let Some(failure) = failure {
            failure.describe_in(&mut event);
        }
        if controls.is_structured {
            event = event.to_structured();
        }
        let role = match failure {
            Some(_) => Role::DeadLetter,
            None if controls.is_draining => Role::Draining,
            None if controls.is_outgoing => Role::Outgoing,
            None => Role::Subscriber,
        };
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
        let may_batch = backlog.flights >= PROMPT_MAX && controls.concurrency.is_none();
        self.outputs
            .push_back(Output::Deliver(link, deliver, role, may_batch));
        let root = Lineage {
            root: flight_id,
            count: 0,
        };
        let descent = Descent {
            ttl: envelope.ttl.saturating_sub(1),
            lineage: envelope.lineage.or(Some(root)),
        };
        let flight = Flight {
            id,
            link,
            descent,
            expiry,
            offset,
            entry,
            url,
            start,
            timeout,
        };
        backlog.flights += 1;
        self.flight_bytes.add(&backlog.tenant, flight.bytes());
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
            backlog.pace.reset();
        }
        is_trimmed.then(|| self.mark_dirty(id))
    }

    fn set_timer(&mut self, id: Id, config: &Config) -> Option<()> {
        let (now, start) = (self.now, self.next_start(self.backlogs.get(&id)?, config));
        let backlog = self.backlogs.get_mut(&id)?;
        // Lets a user end the wait that a subscriber has asked for.
        if config.controls.is_paused {
            backlog.pace.throttle = Default::default();
        }
        let (events, dead_letters) = (&backlog.events, &backlog.dead_letters);
        let times = [
            start
                .zip(events.next_due())
                .map(|(start, due)| start.max(due)),
            start.filter(|_| events.oldest_unread().is_some()),
            events
                .oldest()
                .map(|since| self.outages.expiry(since, config.retention)),
            dead_letters
                .oldest()
                .map(|since| self.outages.erasure(since, config.retention)),
            (events.can_trim() || dead_letters.can_trim()).then_some(backlog.used_at + TRIM_AFTER),
            (backlog.paused_until > now).then_some(backlog.paused_until),
        ];
        // What is overdue waits for another call, which normally comes sooner.
        let times = times
            .into_iter()
            .flatten()
            .chain(backlog.delays.due_times().map(|(due, _)| due));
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
