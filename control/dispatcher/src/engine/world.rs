//! An engine with a data log in memory and one link, for tests.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use euston_data_log::internal::{SideRecord, SideWrites};
use euston_data_log::{EventChanges, FileId, FileOp};
use euston_events::config::{
    Broker, Controls, DeliveryPolicy, Kind, Name, Status, Subscription, SubscriptionKey,
};
use euston_events::link::{Deliver, Delivered};
use euston_events::{Event, Filter, Refusal};

use super::{Config, Engine, Lane, Output, Producer, ReadId, Settings};
use crate::outages::Outages;
use crate::records::Part;

pub(super) const LINK: u64 = 7;
pub(super) const RETENTION: Duration = Duration::from_secs(86_400);

pub(super) struct World {
    pub(super) engine: Engine<u64>,
    pub(super) settings: Settings,
    pub(super) records: BTreeMap<String, Bytes>,
    pub(super) files: HashMap<FileId, Vec<u8>>,
    pub(super) side: BTreeMap<SideRecord, Bytes>,
    pub(super) commit: Option<(EventChanges, SideWrites)>,
    pub(super) reads: Vec<(ReadId, Vec<Part>)>,
    pub(super) deliveries: Vec<Deliver>,
    pub(super) responses: HashMap<u64, Result<u64, Refusal>>,
    removed: HashSet<FileId>,
}

pub(super) fn broker() -> Name {
    Name::new("shop", "default")
}

pub(super) fn key(name: &str) -> SubscriptionKey {
    let (kind, name) = (Kind::Trigger, Name::new("shop", name));
    SubscriptionKey { kind, name }
}

pub(super) fn trigger(filter: Filter) -> Subscription {
    Subscription {
        uid: "1".into(),
        broker: Some("default".into()),
        filter,
        subscriber: Some("http://worker".into()),
        delivery: DeliveryPolicy {
            retries: 2,
            backoff_delay: Duration::from_secs(1),
            is_exponential: true,
            timeout: Duration::from_secs(60),
            dead_letter_sink: None,
        },
        retention: RETENTION,
    }
}

pub(super) fn any() -> Subscription {
    trigger(Filter::All(Vec::new()))
}

pub(super) fn event(number: u64, type_: &str, bytes: usize) -> Event {
    let mut event = Event::new(&number.to_string(), "test", type_);
    event.data = vec![number as u8; bytes].into();
    event
}

pub(super) fn number(event: &Event) -> u64 {
    event.get("id").unwrap().parse().unwrap()
}

fn load(
    settings: &Settings,
    records: &BTreeMap<String, Bytes>,
    now: u64,
    outages: Outages,
) -> Engine<u64> {
    let stored = records.clone().into_iter().collect();
    let runs = Arc::new(|_: &str, namespace: &str| namespace != "elsewhere");
    let mut engine = Engine::load(settings, stored, runs, (now, outages, now)).unwrap();
    engine.add_link(LINK, "node");
    engine
}

impl Engine<u64> {
    pub(super) fn publish(&mut self, from: Producer, broker: &Name, event: Event, waiter: u64) {
        self.publish_once(from, broker, event, None, waiter);
    }
}

impl World {
    pub(super) fn new(backlog_bytes_max: u64, triggers: Vec<(&str, Subscription)>) -> Self {
        let config = Broker {
            allowed_namespaces: vec!["partner".into()],
            event_bytes_max: 1 << 20,
            backlog_bytes_max,
        };
        let triggers = triggers.into_iter();
        let settings = Settings {
            brokers: [(broker(), config)].into(),
            subscriptions: triggers
                .map(|(name, one)| (key(name), Arc::new(one.into())))
                .collect(),
            quotas: HashMap::new(),
        };
        let mut engine = load(
            &settings,
            &BTreeMap::new(),
            1_800_000_000_000,
            Outages::default(),
        );
        engine.can_delay = true;
        engine.route_outbox(Vec::new(), &|_| None).unwrap();
        Self {
            engine,
            settings,
            records: BTreeMap::new(),
            files: HashMap::new(),
            side: BTreeMap::new(),
            commit: None,
            reads: Vec::new(),
            deliveries: Vec::new(),
            responses: HashMap::new(),
            removed: HashSet::new(),
        }
    }

    /// All servers stop, for this time by the clock of the first that starts.
    pub(super) fn outage(&mut self, millis: u64) {
        let engine = &mut self.engine;
        engine.outages.spans.push(engine.now..engine.now + millis);
        engine.now += millis;
        self.crash();
    }

    /// Moves the system clock by this many milliseconds.
    pub(super) fn jump(&mut self, by: i64) {
        self.engine
            .set_date(self.engine.date().saturating_add_signed(by));
    }

    /// A new leader takes over, and the commit in progress is lost.
    pub(super) fn crash(&mut self) {
        self.collect();
        self.engine = load(
            &self.settings,
            &self.records,
            self.engine.now + 1,
            self.engine.outages.clone(),
        );
        (self.commit, self.reads, self.deliveries) = Default::default();
        let (mut outbox, mut keys) = (Vec::new(), Vec::new());
        for (name, record) in self.side.clone() {
            match name {
                SideRecord::Outbox(name) => outbox.push((name, record)),
                SideRecord::Keys(name) => keys.push((name, record)),
            }
        }
        self.engine.load_keys(keys).unwrap();
        self.route_outbox(outbox);
    }

    /// Namespaces have an empty UID.
    pub(super) fn route_outbox(&mut self, new: Vec<(String, Bytes)>) {
        self.engine
            .route_outbox(new, &|_| Some(String::new()))
            .unwrap();
    }

    pub(super) fn set(&mut self, name: &str, trigger: Option<Subscription>) {
        self.configure(name, trigger.map(Config::from));
    }

    pub(super) fn set_with(
        &mut self,
        name: &str,
        trigger: Subscription,
        change: impl FnOnce(&mut Controls),
    ) {
        let mut config = Config::from(trigger);
        change(&mut config.controls);
        self.configure(name, Some(config));
    }

    pub(super) fn control(&mut self, name: &str, change: impl FnOnce(&mut Controls)) {
        let mut config = Config::clone(&self.settings.subscriptions[&key(name)]);
        change(&mut config.controls);
        self.configure(name, Some(config));
    }

    fn configure(&mut self, name: &str, trigger: Option<Config>) {
        let trigger = trigger.map(Arc::new);
        self.settings.subscriptions.remove(&key(name));
        let new = trigger.clone().map(|one| (key(name), one));
        self.settings.subscriptions.extend(new);
        self.engine.set_subscription(&key(name), trigger);
    }

    pub(super) fn collect(&mut self) {
        for output in self.engine.outputs.drain(..) {
            match output {
                Output::Respond(id, result) => assert!(self.responses.insert(id, result).is_none()),
                Output::Deliver(_, deliver, ..) => self.deliveries.push(deliver),
                Output::Read(id, parts) => self.reads.push((id, parts)),
                Output::Accepted(..) => {}
            }
        }
    }

    pub(super) fn begin_commit(&mut self) {
        if self.engine.next_commit().is_some() {
            self.commit = Some(self.engine.begin_commit());
        }
    }

    /// Writes the commit in progress, without telling the engine.
    pub(super) fn apply(&mut self) -> bool {
        let Some((changes, writes)) = self.commit.take() else {
            return false;
        };
        let mut bytes = 48 * changes.files.len();
        assert!(changes.records.len() + writes.len() < 1000);
        for (name, record) in writes {
            bytes += record.as_ref().map_or(0, Bytes::len);
            self.side.remove(&name);
            self.side.extend(record.map(|record| (name, record)));
        }
        for (name, record) in changes.records {
            bytes += name.len() + record.as_ref().map_or(0, Bytes::len);
            self.records.remove(&name);
            self.records.extend(record.map(|record| (name, record)));
        }
        for op in changes.files {
            match op {
                FileOp::Write(id, offset, data) => {
                    assert!(!self.removed.contains(&id), "a file's ID is used again");
                    let file = self.files.entry(id).or_default();
                    assert_eq!(file.len() as u64, offset);
                    file.extend_from_slice(&data);
                    bytes += data.len();
                }
                FileOp::Remove(id) => {
                    self.files.remove(&id);
                    self.removed.insert(id);
                }
                FileOp::Resize(..) => unreachable!(),
            }
        }
        assert!(bytes < 2 << 20, "a commit has {bytes} bytes");
        true
    }

    pub(super) fn content(&self, parts: &[Part]) -> Bytes {
        let part = |(id, offset, length): &Part| &self.files[id][*offset as usize..][..*length];
        parts.iter().map(part).collect::<Vec<_>>().concat().into()
    }

    pub(super) fn read(&mut self, index: usize) {
        let (id, parts) = self.reads.swap_remove(index);
        let backlog = self
            .engine
            .backlogs
            .get(&id.id)
            .filter(|one| one.owner.is_some());
        let result = match backlog
            .is_some_and(|one| one.purges == id.purges || id.lane == Lane::DeadLetters)
        {
            true => Ok(self.content(&parts)),
            false => Err("the Trigger's files may be removed".into()),
        };
        self.engine.read(id, result);
    }

    /// Performs all commits and reads.
    pub(super) fn settle(&mut self) {
        loop {
            self.collect();
            self.begin_commit();
            if self.apply() {
                self.engine.end_commit();
            } else if self.reads.is_empty() {
                return;
            } else {
                self.read(0);
            }
        }
    }

    pub(super) fn wait(&mut self, time: Duration) {
        self.engine.now += time.as_millis() as u64;
        self.engine.tick();
        self.route_outbox(Vec::new());
        self.settle();
    }

    pub(super) fn publish(&mut self, event: Event) -> Result<u64, Refusal> {
        self.publish_from(Producer::User, event)
    }

    pub(super) fn publish_from(&mut self, from: Producer, event: Event) -> Result<u64, Refusal> {
        self.engine.publish(from, &broker(), event, 0);
        self.result()
    }

    /// The response to the request 0.
    pub(super) fn result(&mut self) -> Result<u64, Refusal> {
        self.settle();
        self.responses.remove(&0).unwrap()
    }

    pub(super) fn respond(&mut self, deliver: &Deliver, status: u32, reply: Option<Event>) {
        let result = Delivered {
            id: deliver.id,
            status,
            detail: Bytes::from_static(b"no"),
            reply,
            is_postponed: false,
        };
        self.engine.delivered(LINK, result, None);
    }

    /// Responds to the deliveries in progress, and returns them.
    pub(super) fn respond_to_all(&mut self, status: u32) -> Vec<Deliver> {
        self.settle();
        let all = std::mem::take(&mut self.deliveries);
        all.iter().for_each(|one| self.respond(one, status, None));
        self.settle();
        all
    }

    pub(super) fn status(&self, name: &str) -> Status {
        self.engine.progress(&key(name)).unwrap().status
    }

    /// The backlog and the dead letters of a Trigger.
    pub(super) fn counts(&self, name: &str) -> (u64, u64) {
        let status = self.status(name);
        (status.backlog, status.dead_letters)
    }
}
