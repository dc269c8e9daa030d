//! Accepts events: permissions, limits and filters.

use std::collections::{BTreeSet, HashMap};

use euston_events::config::{Broker, Name, SubscriptionKey};
use euston_events::outbox::parse_delay;
use euston_events::{DELAY_ATTRIBUTE, EVENT_BYTES_MAX, Event, Filter, Refusal, RefusalKind};
use euston_shares::{Ledger, Tenant};
use prost::Message;

use super::batch::{Completion, Step};
use super::subscription::{Lane, Owner};
use super::{Engine, Id, Output};
use crate::policy::millis;
use crate::records::{Entry, Envelope, Lineage};

/// The attribute that ends loops of replies, and its initial value.
const TTL: &str = "knativebrokerttl";
pub(super) const TTL_MAX: u32 = 255;
const ARRIVAL_TIME: &str = "knativearrivaltime";
/// With the attributes of a dead letter, an entry of this size fits into a commit.
const ENCODED_BYTES_MAX: usize = EVENT_BYTES_MAX + (256 << 10);
/// The bytes and the steps that may wait for a commit. Further events are refused as unavailable.
pub(super) const STEP_BYTES_MAX: usize = 32 << 20;
const STEP_BYTES_ASSURED: usize = 256 << 10;
const STEPS_MAX: usize = 200_000;
/// The backlog and the dead letters of a subscription without a Broker.
const SOURCE_BYTES_MAX: u64 = 64 << 20;
/// Replies may exceed the limits by this factor. Otherwise a full Broker could not complete its deliveries.
const REPLY_ALLOWANCE: u64 = 2;
/// Each Trigger may use an equal part of the Broker's limit divided by this, even if others have filled the Broker.
const RESERVE_DIVISOR: u64 = 4;

/// What a new event takes over from its producer or its cause.
#[derive(Clone, Copy)]
pub(super) struct Descent {
    pub(super) ttl: u32,
    /// That of the event that it replies to.
    pub(super) lineage: Option<Lineage>,
}

/// Where an event comes from.
#[derive(Clone, Copy)]
pub(crate) enum Producer<'a> {
    /// A user with the right to publish.
    User,
    /// A pod in this namespace, as the node of this link states.
    Pod(u64, &'a str),
    /// A delivery to a Broker's URL: its link and its ID.
    Delivery(u64, u64),
}

/// How an event reaches its Broker.
#[derive(Clone, Copy, PartialEq)]
enum Arrival {
    Published,
    Reply,
    /// From the outbox. It cannot be refused, so the Broker's limits on one event's size and delay do not apply.
    Committed,
}

/// A Broker and its Triggers. Either can exist without the other.
#[derive(Default)]
pub(crate) struct Route {
    pub(crate) config: Option<Broker>,
    /// The backlogs and dead letters of its Triggers.
    pub(crate) bytes: u64,
    /// Events that were accepted, refused for the limits, and refused otherwise.
    pub(crate) counts: [u64; 3],
    /// Triggers by the type that their filter requires.
    by_type: HashMap<String, BTreeSet<Id>>,
    others: BTreeSet<Id>,
    triggers: u64,
    is_observed: bool,
}

impl Route {
    pub(super) fn insert(&mut self, id: Id, filter: &Filter) {
        self.triggers += 1;
        match filter.required_type() {
            Some(type_) => self.by_type.entry(type_.to_owned()).or_default().insert(id),
            None => self.others.insert(id),
        };
    }

    pub(super) fn remove(&mut self, id: Id, filter: &Filter) {
        self.triggers -= 1;
        self.others.remove(&id);
        if let Some(type_) = filter.required_type()
            && let Some(ids) = self.by_type.get_mut(type_)
            && ids.remove(&id)
            && ids.is_empty()
        {
            self.by_type.remove(type_);
        }
    }
}

impl<W> Engine<W> {
    pub(crate) fn set_broker(&mut self, name: &Name, config: Option<Broker>) {
        self.routes.entry(name.clone()).or_default().config = config;
        self.remove_route_if_unused(name);
    }

    pub(super) fn remove_route_if_unused(&mut self, name: &Name) {
        let is_unused = |route: &Route| route.config.is_none() && route.triggers == 0;
        if self.routes.get(name).is_some_and(is_unused) {
            self.routes.remove(name);
        }
    }

    pub(crate) fn routes(&self) -> impl Iterator<Item = (&Name, &Route)> {
        self.routes.iter()
    }

    /// Turns [`Output::Accepted`] on or off for a Broker.
    pub(crate) fn observe(&mut self, broker: &Name, is_observed: bool) {
        if let Some(route) = self.routes.get_mut(broker) {
            route.is_observed = is_observed;
        }
    }

    /// Responds when the event is durable in the backlog of every matching Trigger.
    /// With an idempotency key that the Broker has seen from the same source, it stores nothing, and responds with 1.
    pub(crate) fn publish_once(
        &mut self,
        from: Producer,
        broker: &Name,
        event: Event,
        key: Option<&str>,
        waiter: W,
    ) {
        let routed = self
            .admit(from, broker, &event)
            .and_then(|descent| match key {
                Some(key) => self.route_once(broker, event, descent, key),
                None => Ok((self.route_published(broker, event, descent)?, false)),
            });
        match routed {
            Ok((tenant, is_duplicate)) => {
                let respond = Step::Then(Completion::Respond(waiter, is_duplicate.into()));
                self.steps.queue(&tenant).push_back(respond);
                self.gathering.on_publish();
            }
            Err(refusal) => {
                if let Some(route) = self.routes.get_mut(broker) {
                    route.counts[1 + usize::from(refusal.kind() != RefusalKind::Full)] += 1;
                }
                self.outputs
                    .push_back(Output::Respond(waiter, Err(refusal)));
            }
        }
    }

    /// Checks the producer.
    fn admit(&self, from: Producer, broker: &Name, event: &Event) -> Result<Descent, Refusal> {
        let unavailable = |why: &str| RefusalKind::Unavailable.because(why);
        let (namespace, descent) = match from {
            // A subscriber may have to publish before it responds.
            Producer::User | Producer::Pod(..) if self.is_stopping && self.flights.is_empty() => {
                return Err(unavailable("the leader is changing"));
            }
            Producer::User => (broker.namespace.as_str(), descent_of(event)?),
            Producer::Pod(link, namespace) => {
                let node = self.links.get(&link).or(self.retired_links.get(&link));
                if !node.is_some_and(|node| (self.runs_namespace)(node, namespace)) {
                    return Err(unavailable(
                        "the node has no pod in the producer's namespace",
                    ));
                }
                (namespace, descent_of(event)?)
            }
            Producer::Delivery(link, id) => {
                let flight = self.flights.get(&id).filter(|flight| flight.link == link);
                let owner = flight.and_then(|one| self.backlogs.get(&one.id)?.owner.as_ref());
                let found = flight.zip(owner);
                let (flight, owner) = found.ok_or_else(|| unavailable("the delivery has ended"))?;
                (owner.key.name.namespace.as_str(), flight.descent)
            }
        };
        let config = self.routes.get(broker).and_then(|one| one.config.as_ref());
        let mut allowed = config.into_iter().flat_map(|one| &one.allowed_namespaces);
        // Other namespaces do not learn whether the Broker exists.
        if namespace != broker.namespace && !allowed.any(|one| one == "*" || one == namespace) {
            return Err(RefusalKind::Forbidden.because(format!(
                "no Broker {broker} takes events from the namespace {namespace}"
            )));
        }
        Ok(descent)
    }

    /// Appends a reply, as [`Engine::publish_once`] would.
    pub(super) fn route_reply(
        &mut self,
        broker: &Name,
        event: Event,
        descent: Descent,
    ) -> Result<(), Refusal> {
        self.route(broker, event, descent, Arrival::Reply).map(drop)
    }

    pub(super) fn route_committed(&mut self, broker: &Name, event: Event) -> Result<(), Refusal> {
        let descent = descent_of(&event)?;
        self.route(broker, event, descent, Arrival::Committed)
            .map(drop)
    }

    pub(super) fn route_published(
        &mut self,
        broker: &Name,
        event: Event,
        descent: Descent,
    ) -> Result<Tenant, Refusal> {
        self.route(broker, event, descent, Arrival::Published)
    }

    /// Returns the namespace whose steps store the event.
    fn route(
        &mut self,
        broker: &Name,
        mut event: Event,
        Descent { ttl, lineage }: Descent,
        arrival: Arrival,
    ) -> Result<Tenant, Refusal> {
        let route = self.routes.get(broker);
        let Some((route, config)) = route.and_then(|route| Some((route, route.config.as_ref()?)))
        else {
            return Err(no_broker(broker));
        };
        let (allowance, bytes_max) = match arrival {
            Arrival::Published => (1, config.event_bytes_max),
            Arrival::Reply => (REPLY_ALLOWANCE, config.event_bytes_max),
            Arrival::Committed => (1, EVENT_BYTES_MAX),
        };
        check_size(&event, bytes_max)?;
        if ttl == 0 {
            let why = format!("the event's {TTL} is used up; it is probably in a loop");
            return Err(RefusalKind::Invalid.because(why));
        }
        event.attributes.remove(TTL);
        if let Ok(time) = jiff::Timestamp::from_millisecond(self.date() as i64) {
            event.set(ARRIVAL_TIME, time.to_string());
        }
        let lineage = lineage.map(|cause| self.loops.next(cause)).transpose()?;
        let delay = take_delay(&mut event)?;
        let ids = self.matching(route, &event);
        if delay > 0 && arrival != Arrival::Committed {
            self.check_delay(delay, &ids)?;
        }
        let envelope = Envelope {
            stored_at: self.now,
            ttl,
            event,
            due: if delay > 0 {
                self.now.saturating_add(delay)
            } else {
                0
            },
            lineage,
            ..Envelope::default()
        };
        let entry = Entry::new(&envelope);
        let bytes = entry.length() * ids.len() as u64;
        let limit = config.backlog_bytes_max;
        if route.bytes + bytes > limit.saturating_mul(allowance) {
            self.check_reserves((broker, route, limit), &ids, entry.length())?;
        }
        let tenant = Tenant::namespace(&*broker.namespace);
        self.check_capacity(&tenant, bytes, allowance)?;
        let is_observed = route.is_observed;
        for id in ids {
            let delayed = self.backlogs.get(&id).filter(|_| delay > 0);
            let lane = delayed.map_or(Lane::Events, |one| {
                Lane::Delay(one.delays.first_hold(delay))
            });
            self.append(id, lane, entry.clone(), None);
        }
        if let Some(route) = self.routes.get_mut(broker) {
            route.counts[0] += 1;
        }
        if let Some(lineage) = lineage {
            self.loops.record(lineage);
        }
        if is_observed {
            let observe = Completion::Observe(broker.clone(), envelope.event);
            self.steps.queue(&tenant).push_back(Step::Then(observe));
        }
        Ok(tenant)
    }

    pub(super) fn owner(&self, id: Id) -> Option<&Owner> {
        self.backlogs.get(&id)?.owner.as_ref()
    }

    /// The Triggers that get an event.
    fn matching(&self, route: &Route, event: &Event) -> Vec<Id> {
        let typed = event.get("type").and_then(|type_| route.by_type.get(type_));
        let candidates = typed.into_iter().flatten().chain(&route.others);
        let mut all = Vec::from_iter(candidates.filter_map(|id| {
            let owner = self
                .owner(*id)
                .filter(|owner| !owner.config.controls.is_draining)?;
            owner.config.filter.matches(event).then_some((*id, owner))
        }));
        if all
            .iter()
            .any(|(_, owner)| !owner.config.controls.replaces.is_empty())
        {
            let mut kept = BTreeSet::from_iter(all.iter().map(|(_, owner)| &owner.key.name.name));
            // One at a time, so that one of the Triggers that replace each other is left.
            all.retain(|(_, owner)| {
                let name = &owner.key.name.name;
                kept.remove(name);
                !owner
                    .config
                    .controls
                    .replaces
                    .iter()
                    .any(|old| kept.contains(old))
                    && kept.insert(name)
            });
        }
        all.into_iter().map(|(id, _)| id).collect()
    }

    fn check_delay(&self, delay: u64, ids: &[Id]) -> Result<(), Refusal> {
        let retentions = ids
            .iter()
            .filter_map(|id| Some(self.owner(*id)?.config.retention));
        match retentions.min() {
            Some(max) if delay > millis(max) => Err(RefusalKind::Invalid.because(format!(
                "the delay exceeds the Broker's retention time of {} s",
                max.as_secs()
            ))),
            _ if !self.can_delay => Err(no_delays()),
            _ => Ok(()),
        }
    }

    /// Admits an entry to a full Broker if it fits the reserves of its Triggers.
    fn check_reserves(
        &self,
        (broker, route, limit): (&Name, &Route, u64),
        ids: &[Id],
        length: u64,
    ) -> Result<(), Refusal> {
        let used = |id: &Id| Some((self.owner(*id)?.counted, *id));
        let reserve = limit / RESERVE_DIVISOR / route.triggers.max(1);
        let largest = ids.iter().filter_map(used).max();
        let Some(mut largest) = largest.filter(|(bytes, _)| bytes + length > reserve) else {
            return Ok(());
        };
        if 2 * largest.0 < route.bytes {
            let all = route.by_type.values().flatten().chain(&route.others);
            largest = all.filter_map(used).max().unwrap_or(largest);
        }
        let cause = self.backlogs.get(&largest.1).zip(self.owner(largest.1));
        let cause = cause.map(|(backlog, owner)| {
            format!(
                "; the Trigger {} has {}, in {} events and {} dead letters",
                owner.key.name.name,
                owner.counted,
                backlog.count(),
                backlog.dead_letters.count()
            )
        });
        Err(RefusalKind::Full.because(format!(
            "the Broker {broker} is full: its Triggers' backlogs and dead letters have {} of {limit} bytes{}",
            route.bytes, cause.unwrap_or_default()
        )))
    }

    /// One event for many Triggers can exceed the whole budget, so a namespace may always queue a little.
    pub(super) fn has_share(&self, tenant: &Tenant, allowance: u64) -> bool {
        let (queued, _) = self.step_bytes.held(tenant);
        let assured = match allowance {
            1 => STEP_BYTES_ASSURED,
            _ => STEP_BYTES_MAX * allowance as usize,
        };
        queued < assured || self.step_bytes.admits(tenant, 1)
    }

    /// Whether `bytes` more are within the share of a namespace that has `used`.
    fn fits_disk(&self, used: u64, bytes: u64) -> bool {
        // Spares most events the allocations below.
        if used.saturating_add(2 * bytes) <= self.free_bytes {
            return true;
        }
        let tenant = Tenant::namespace("");
        let mut disk = Ledger::new(used.saturating_add(self.free_bytes) as usize, 0);
        disk.add(&tenant, used as usize);
        disk.admits(&tenant, bytes as usize)
    }

    /// Whether the disks have space for more events of every namespace.
    pub(crate) fn has_space(&self) -> bool {
        let most = self.namespace_bytes.values().copied().max();
        self.fits_disk(most.unwrap_or(0), STEP_BYTES_MAX as u64)
    }

    pub(super) fn check_capacity(
        &self,
        tenant: &Tenant,
        bytes: u64,
        allowance: u64,
    ) -> Result<(), Refusal> {
        let namespace = tenant.namespace_name().unwrap_or_default();
        let used = self.namespace_bytes.get(namespace).copied().unwrap_or(0);
        let quota = self.quotas.get(namespace).copied().unwrap_or(u64::MAX);
        if bytes > 0 && used + bytes > quota.saturating_mul(allowance) {
            Err(RefusalKind::Full.because(format!(
                "the events of the namespace {namespace} use {used} bytes of its quota of {quota}"
            )))
        } else if bytes > 0 && !self.fits_disk(used, bytes) {
            Err(RefusalKind::Full
                .because("a server has no disk space for more events of this namespace"))
        } else if !self.has_share(tenant, allowance)
            || self.steps.count(tenant) > STEPS_MAX * allowance as usize
        {
            Err(RefusalKind::Unavailable.because("too many events wait for the data log"))
        } else {
            Ok(())
        }
    }

    /// See [`euston_events::config::Dispatch::enqueue`].
    pub(crate) fn enqueue(
        &mut self,
        key: &SubscriptionKey,
        sequence: u64,
        event: Event,
        waiter: W,
    ) {
        match self.append_for_source(key, sequence, event) {
            Ok(id) => self.then(id, Completion::Respond(waiter, 0)),
            Err(refusal) => self
                .outputs
                .push_back(Output::Respond(waiter, Err(refusal))),
        }
    }

    fn append_for_source(
        &mut self,
        key: &SubscriptionKey,
        sequence: u64,
        event: Event,
    ) -> Result<Id, Refusal> {
        let id = self.id_of(key)?;
        if self
            .owner(id)
            .is_some_and(|owner| owner.config.controls.is_draining)
        {
            return Err(RefusalKind::Invalid.because("it is draining"));
        }
        check_size(&event, EVENT_BYTES_MAX)?;
        let entry = Entry::new(&Envelope {
            stored_at: self.now,
            ttl: TTL_MAX,
            event,
            ..Envelope::default()
        });
        let used = self.backlogs.get(&id).map_or(0, |backlog| backlog.bytes());
        if used + entry.length() > SOURCE_BYTES_MAX {
            let why = format!("its backlog and dead letters have {used} bytes");
            return Err(RefusalKind::Full.because(why));
        }
        self.check_capacity(&Tenant::namespace(&*key.name.namespace), entry.length(), 1)?;
        self.append(id, Lane::Events, entry, Some(sequence));
        Ok(id)
    }
}

pub(crate) fn no_broker(broker: &Name) -> Refusal {
    RefusalKind::NotFound.because(format!("the Broker {broker} does not exist"))
}

pub(crate) fn no_delays() -> Refusal {
    RefusalKind::Invalid.because("events cannot be delayed until every server is upgraded")
}

fn descent_of(event: &Event) -> Result<Descent, Refusal> {
    let ttl = event.get(TTL).map_or(Ok(TTL_MAX.into()), str::parse::<i64>);
    let ttl = ttl.map_err(|_| RefusalKind::Invalid.because(format!("{TTL} is not an integer")))?;
    Ok(Descent {
        ttl: ttl.clamp(0, TTL_MAX.into()) as u32,
        lineage: None,
    })
}

/// Removes the delay, so that it does not apply again if the subscriber passes the event on.
fn take_delay(event: &mut Event) -> Result<u64, Refusal> {
    let Some(text) = event.attributes.remove(DELAY_ATTRIBUTE) else {
        return Ok(0);
    };
    parse_delay(&text)
        .map(millis)
        .map_err(|error| RefusalKind::Invalid.because(error.0))
}

fn check_size(event: &Event, bytes_max: usize) -> Result<(), Refusal> {
    let (size, bytes_max) = (event.size(), bytes_max.min(EVENT_BYTES_MAX));
    if size > bytes_max || event.encoded_len() > ENCODED_BYTES_MAX {
        let why = format!("the event has {size} bytes, and the limit is {bytes_max}");
        return Err(RefusalKind::TooLarge.because(why));
    }
    Ok(())
}
