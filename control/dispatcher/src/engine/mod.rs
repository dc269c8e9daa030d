//! All decisions about events. The caller supplies the time and performs the [`Output`]s.
//!
//! The engine's time is that of the data log, in milliseconds. The calendar only provides dates for users.
//!
//! An event that moves to another queue, and one with a reply, is completed only after the new entry is durable. A crash in
//! between repeats it.

mod accept;
mod batch;
mod dead_letters;
mod delay;
mod deliver;
mod gathering;
mod keys;
mod loops;
mod outbox;
mod results;
mod retention;
#[cfg(test)]
mod simulation;
mod subscription;
#[cfg(test)]
mod tests;
mod turns;
#[cfg(test)]
mod world;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use ahash::AHashMap;
use bytes::Bytes;
use euston_events::config::{Broker, Name, Progress, SubscriptionKey};
use euston_events::link::{Deliver, Role};
use euston_events::{Event, Refusal, RefusalKind};
use euston_shares::{Ledger, Tenant};
use prost::Message;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use self::accept::Route;
pub(crate) use self::accept::{Producer, no_broker, no_delays};
use self::batch::{Completion, Step};
pub(crate) use self::dead_letters::Disposal;
use self::deliver::Flight;
use self::gathering::Gathering;
use self::keys::Keys;
use self::loops::Loops;
use self::outbox::Outbox;
use self::subscription::Lane;
pub(crate) use self::subscription::{Backlog, Config, Counts};
use self::turns::Turns;
use crate::outages::Outages;
use crate::pace::Start;
use crate::records::{self, Part, SubscriptionRecord};

const DATE_TOLERANCE: u64 = 500;

/// Identifies a [`Backlog`] in one engine.
type Id = u64;

/// Whether a node has a pod or a warm standby in a namespace.
pub(crate) type RunsNamespace = Arc<dyn Fn(&str, &str) -> bool + Send + Sync>;

/// What the controllers have set.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) brokers: HashMap<Name, Broker>,
    pub(crate) subscriptions: BTreeMap<SubscriptionKey, Arc<Config>>,
    pub(crate) quotas: HashMap<String, u64>,
}

/// What the caller must do. `W` stands for a request that waits for its result.
pub(crate) enum Output<W> {
    /// The number is that of the events that were replayed or deleted.
    Respond(W, Result<u64, Refusal>),
    /// Send it on this link, and pass the result to [`Engine::delivered`]. The flag lets the node send that with others.
    Deliver(u64, Deliver, Role, bool),
    /// Read these parts, and pass them to [`Engine::read`].
    Read(ReadId, Vec<Part>),
    /// A Broker with observers has accepted an event.
    Accepted(Name, Event),
}

/// The purpose of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadId {
    id: Id,
    lane: Lane,
    purges: u64,
    /// The offset of a taken entry and the start of its attempt; `None` for the first unread ones.
    taken: Option<(u64, Start)>,
}

pub(crate) struct Engine<W> {
    /// Set by the caller before other calls.
    pub(crate) now: u64,
    /// Unix time minus `now`.
    calendar_offset: i64,
    outages: Outages,
    /// What the servers' disks can still take.
    pub(crate) free_bytes: u64,
    /// It starts no deliveries, and accepts no events once the others have ended.
    pub(crate) is_stopping: bool,
    /// It is about to stop, and starts only deliveries that will probably be short.
    pub(crate) is_finishing: bool,
    /// Whether every server reads delay queues.
    can_delay: bool,
    pub(crate) outputs: VecDeque<Output<W>>,
    /// The subscriptions whose status has changed.
    changed: BTreeSet<Id>,
    backlogs: AHashMap<Id, Backlog<W>>,
    ids: HashMap<SubscriptionKey, Id>,
    /// By the names of their records; see [`retention`].
    orphans: HashMap<String, Id>,
    /// The log lines for [`Engine::take_erasures`].
    erasures: Vec<String>,
    routes: AHashMap<Name, Route>,
    quotas: HashMap<String, u64>,
    namespace_bytes: AHashMap<String, u64>,
    /// The node of each link.
    links: BTreeMap<u64, String>,
    /// Those of replaced processes, which get no deliveries.
    retired_links: BTreeMap<u64, String>,
    runs_namespace: RunsNamespace,
    flights: BTreeMap<u64, Flight>,
    flight_bytes: Ledger,
    loops: Loops,
    keys: Keys,
    outbox: Outbox,
    /// When to look for deliveries that their node has not reported on.
    flights_checked_until: u64,
    timers: BTreeSet<(u64, Id)>,
    /// What the next commits do, in order for each namespace.
    steps: Turns<Step<W>>,
    /// The namespace that had the latest turn in a commit, and when another one had one.
    last_turn: (Tenant, u64),
    /// The entries in `steps`.
    step_bytes: Ledger,
    /// The subscriptions whose record is out of date, and since when.
    dirty: VecDeque<(Id, u64)>,
    /// The subscriptions and completions of the commit in progress.
    committing: Option<(Vec<Id>, Vec<Completion<W>>)>,
    gathering: Gathering,
    last_id: u64,
    random: SmallRng,
}

impl<W> Engine<W> {
    /// Continues from the stored records.
    pub(crate) fn load(
        settings: &Settings,
        stored: Vec<(String, Bytes)>,
        runs_namespace: RunsNamespace,
        (now, outages, seed): (u64, Outages, u64),
    ) -> Result<Self, prost::DecodeError> {
        let (mut records, mut is_redated) = (HashMap::new(), false);
        for (name, record) in stored {
            let mut record = SubscriptionRecord::decode(record)?;
            is_redated |= record.limit_times(now);
            records.insert(name, record);
        }
        let mut random = SmallRng::seed_from_u64(seed);
        let mut engine = Self {
            now,
            calendar_offset: 0,
            outages,
            orphans: HashMap::new(),
            erasures: Vec::new(),
            free_bytes: u64::MAX,
            is_stopping: false,
            is_finishing: false,
            can_delay: false,
            outputs: VecDeque::new(),
            changed: BTreeSet::new(),
            backlogs: AHashMap::new(),
            ids: HashMap::new(),
            routes: AHashMap::new(),
            quotas: settings.quotas.clone(),
            namespace_bytes: AHashMap::new(),
            links: BTreeMap::new(),
            retired_links: BTreeMap::new(),
            runs_namespace,
            flights: BTreeMap::new(),
            flight_bytes: Ledger::new(deliver::FLIGHT_BYTES_MAX, 0),
            loops: Loops::default(),
            keys: Keys::default(),
            outbox: Outbox::new(now, !records.is_empty()),
            flights_checked_until: 0,
            timers: BTreeSet::new(),
            steps: Turns::new(),
            last_turn: (Tenant::CLUSTER, 0),
            step_bytes: Ledger::new(accept::STEP_BYTES_MAX, 0),
            dirty: VecDeque::new(),
            committing: None,
            gathering: Gathering::default(),
            // Late results from an earlier engine on the same links then match nothing.
            last_id: random.random::<u64>() >> 8,
            random,
        };
        for (name, broker) in &settings.brokers {
            engine.set_broker(name, Some(broker.clone()));
        }
        engine.can_delay = records.values().any(|record| record.can_delay);
        for (key, config) in &settings.subscriptions {
            let record = records.remove(&records::name(key, &config.uid));
            engine.add(key, config.clone(), record);
        }
        for (name, record) in records {
            engine.add_orphan(name, record);
        }
        if is_redated {
            for id in Vec::from_iter(engine.backlogs.keys().copied()) {
                engine.push_step(id, Step::Save(id));
            }
        }
        Ok(engine)
    }

    /// Takes the Unix time. Small differences are ignored, so that the dates in a status stay the same.
    pub(crate) fn set_date(&mut self, date: u64) {
        if date.abs_diff(self.date()) > DATE_TOLERANCE {
            self.calendar_offset = date.wrapping_sub(self.now).cast_signed();
            self.changed.extend(self.ids.values());
        }
    }

    fn date(&self) -> u64 {
        self.now.saturating_add_signed(self.calendar_offset)
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Takes whether every server reads delay queues; `None` while that is unknown.
    pub(crate) fn set_can_delay(&mut self, can_delay: Option<bool>) {
        let could = self.can_delay;
        self.can_delay = can_delay.unwrap_or(could);
        if could && !self.can_delay {
            // The next leader would believe any record that still has it.
            for id in Vec::from_iter(self.backlogs.keys().copied()) {
                self.mark_dirty(id);
            }
        }
    }

    pub(crate) fn set_quota(&mut self, namespace: &str, bytes_max: Option<u64>) {
        match bytes_max {
            Some(bytes) => self.quotas.insert(namespace.to_owned(), bytes),
            None => self.quotas.remove(namespace),
        };
    }

    pub(crate) fn set_subscription(&mut self, key: &SubscriptionKey, config: Option<Arc<Config>>) {
        if let Some(id) = self.ids.remove(key) {
            let old = self.detach(id);
            match config
                .clone()
                .filter(|new| old.is_some_and(|old| old.uid == new.uid))
            {
                Some(config) => return self.attach(id, key, config),
                None => self.delete(id),
            }
        }
        if let Some(config) = config {
            self.add(key, config, None);
        }
    }

    fn add(
        &mut self,
        key: &SubscriptionKey,
        config: Arc<Config>,
        record: Option<SubscriptionRecord>,
    ) {
        let (id, name) = (self.next_id(), records::name(key, &config.uid));
        if let Some(id) = self.reclaim_orphan(&name) {
            return self.attach(id, key, config);
        }
        let started_at = record.as_ref().map_or(0, |record| record.started_at);
        let mut backlog = match record {
            Some(record) => Backlog::load(name, record),
            None => Backlog::new(name, self.random.random()),
        };
        let (has_events, pace) = (backlog.events.count() > 0, &mut backlog.pace);
        let is_delayed = pace.resume(started_at, self.now, has_events, &config.controls);
        let was_orphan = backlog.orphaned_at.take().is_some();
        let needs_saving = is_delayed || was_orphan || !backlog.is_stored || backlog.has_garbage();
        self.backlogs.insert(id, backlog);
        if needs_saving {
            self.push_step(id, Step::Save(id));
        }
        self.attach(id, key, config);
    }

    fn attach(&mut self, id: Id, key: &SubscriptionKey, config: Arc<Config>) {
        if let Some(broker) = &config.broker {
            let route = self.routes.entry(Name::new(&key.name.namespace, broker));
            route.or_default().insert(id, &config.filter);
        }
        self.ids.insert(key.clone(), id);
        if let Some(backlog) = self.backlogs.get_mut(&id) {
            backlog.attach(key, config);
        }
        self.advance(id);
    }

    fn detach(&mut self, id: Id) -> Option<Arc<Config>> {
        self.count_bytes(id, |_| 0);
        let owner = self.backlogs.get_mut(&id)?.owner.take()?;
        if let Some(broker) = &owner.broker {
            if let Some(route) = self.routes.get_mut(broker) {
                route.remove(id, &owner.config.filter);
            }
            self.remove_route_if_unused(broker);
        }
        Some(owner.config)
    }

    /// The saves of a backlog without an owner remove its files, and then its record.
    fn delete(&mut self, id: Id) {
        let Some(backlog) = self.backlogs.get_mut(&id) else {
            return;
        };
        self.erasures
            .extend(backlog.describe_erasure("was deleted"));
        self.flights.retain(|_, flight| {
            if flight.id == id {
                self.flight_bytes.remove(&backlog.tenant, flight.bytes());
            }
            flight.id != id
        });
        if let Some(drain) = backlog.drain.take() {
            let gone = RefusalKind::NotFound.because("it was deleted");
            self.outputs
                .push_back(Output::Respond(drain.waiter, Err(gone)));
        }
        self.push_step(id, Step::Save(id));
    }

    /// Updates the totals of the Broker and the namespace.
    fn count_bytes(&mut self, id: Id, bytes: impl FnOnce(&Backlog<W>) -> u64) {
        let Some(backlog) = self.backlogs.get_mut(&id) else {
            return;
        };
        let new = bytes(backlog);
        let Some(owner) = backlog.owner.as_mut().filter(|owner| owner.counted != new) else {
            return;
        };
        let old = std::mem::replace(&mut owner.counted, new);
        if let Some(route) = owner
            .broker
            .as_ref()
            .and_then(|name| self.routes.get_mut(name))
        {
            route.bytes = route.bytes - old + new;
        }
        let namespace = &owner.key.name.namespace;
        match self.namespace_bytes.get_mut(namespace) {
            Some(total) if *total - old + new > 0 => *total = *total - old + new,
            Some(_) => drop(self.namespace_bytes.remove(namespace)),
            None => drop(self.namespace_bytes.insert(namespace.clone(), new)),
        }
    }

    fn id_of(&self, key: &SubscriptionKey) -> Result<Id, Refusal> {
        self.ids.get(key).copied().ok_or_else(|| unknown(key))
    }

    pub(crate) fn progress(&self, key: &SubscriptionKey) -> Option<Progress> {
        self.backlogs
            .get(self.ids.get(key)?)?
            .progress(self.now, self.calendar_offset)
    }

    /// Deletes the backlog, but not the dead letters. Deliveries in progress continue, and their results are ignored.
    pub(crate) fn purge(&mut self, key: &SubscriptionKey, waiter: W) {
        let found = self
            .ids
            .get(key)
            .and_then(|id| Some((*id, self.backlogs.get_mut(id)?)));
        let Some((id, backlog)) = found else {
            return self
                .outputs
                .push_back(Output::Respond(waiter, Err(unknown(key))));
        };
        let queues = backlog
            .delays
            .queues
            .values_mut()
            .chain([&mut backlog.events]);
        let count = queues.map(|queue| queue.discard()).sum();
        backlog.purges += 1;
        backlog.pace.reset();
        backlog.for_sink.clear();
        backlog.last_error = None;
        self.cancel_appends(id);
        self.push_step(id, Step::Save(id));
        self.then(id, Completion::Respond(waiter, count));
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn take_changes(&mut self) -> Vec<SubscriptionKey> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let owners = changed.filter_map(|id| self.backlogs.get(&id)?.owner.as_ref());
        owners.map(|owner| owner.key.clone()).collect()
    }

    pub(crate) fn backlogs(&self) -> impl Iterator<Item = (&SubscriptionKey, &Backlog<W>)> {
        let ids = self.ids.iter();
        ids.filter_map(|(key, id)| Some((key, self.backlogs.get(id)?)))
    }

    /// When to call [`Engine::tick`].
    pub(crate) fn next_tick(&self) -> Option<u64> {
        let flights = (!self.flights.is_empty()).then_some(self.flights_checked_until);
        let timer = self.timers.first().map(|(due, _)| *due);
        flights
            .into_iter()
            .chain(timer)
            .chain(self.next_key_expiry())
            .min()
    }

    /// Does what is due.
    pub(crate) fn tick(&mut self) {
        self.abandon_late_flights();
        self.expire_keys();
        while let Some((_, id)) = self.timers.first().filter(|(due, _)| *due <= self.now) {
            let id = *id;
            self.timers.pop_first();
            self.advance(id);
        }
    }

    /// The requests that still wait. Their events may have been stored.
    pub(crate) fn into_waiters(self) -> impl Iterator<Item = W> {
        let committing = self.committing.into_iter().flat_map(|(_, all)| all);
        let queued = self.steps.into_items().filter_map(Step::into_completion);
        let drains = self.backlogs.into_values().filter_map(|one| one.drain);
        let waiters = committing.chain(queued).filter_map(Completion::into_waiter);
        waiters.chain(drains.map(|drain| drain.waiter))
    }
}

pub(crate) fn unknown(key: &SubscriptionKey) -> Refusal {
    let (kind, name) = (key.kind.as_str(), &key.name);
    RefusalKind::NotFound.because(format!("the {kind} {name} does not exist"))
}
