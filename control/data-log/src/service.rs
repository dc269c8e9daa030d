//! Calls from nodes, and the administration of databases. Every server can serve all of them.

mod blob_transfer;
mod deleted;
mod files;
mod history;
mod maintenance;
pub(crate) mod outbox;
mod ownership;
mod report;
mod servers;
pub(crate) mod time;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use euston_data::log::{self as calls, CALL_TIMEOUT, Call, Reply, TAKEOVER_WAIT};
use euston_data::{DataLog, Error, Kind, Name};
use raft_store::{Backup, FileId, KeyRange, Store};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::catalog::Catalog;
use crate::clock::LogClock;
use crate::damage::{Known, Subjects};
use crate::decide::history::Recorder;
use crate::decide::{self, Capacity, Transaction, blobs, removal, sqlite, uploads};
use crate::events::EventLog;
use crate::history::disk::Shortened;
use crate::history::recording::{self, Recent};
use crate::log::{self, store_error};
use crate::membership::{Group, Roster, plan};
use crate::metrics::Metrics;
use crate::records::{self, Database, random_id};
use crate::scrub::Scrub;
use crate::supervisor::{Member, Supervisor};
use crate::usage::Usage;
use crate::{space, transfer};

pub use deleted::{DeletedSummary, EvictionSummary};
pub use history::{HistorySummary, Restored};

/// How long a call waits for this server's member to start.
const START_WAIT: Duration = Duration::from_secs(2);
const REPORT_WAIT: Duration = Duration::from_secs(1);

/// The data log, as one server serves it. Clones share it.
#[derive(Clone)]
pub struct Service(Arc<Inner>);

struct Inner {
    /// `None` if the member is all there is.
    control: Option<Store>,
    member: watch::Receiver<Member>,
    free_bytes: Arc<AtomicU64>,
    catalog: Arc<dyn Catalog>,
    /// Writes to one blob store conflict, so each server makes one at a time.
    write_locks: std::sync::Mutex<HashMap<Name, Arc<Mutex<()>>>>,
    usage: std::sync::Mutex<Usage>,
    metrics: Metrics,
    scrub: Arc<Scrub>,
    subjects: std::sync::Mutex<Known>,
    /// Of the files whose damage was known when the latest backup began.
    subjects_at_backup: std::sync::Mutex<Subjects>,
    shortened: Arc<Shortened>,
    recent: Recent,
    clock: Arc<LogClock>,
}

/// A database as the log has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Its name.
    pub name: Name,
    /// What it holds.
    pub kind: Kind,
    /// The bytes of its file or its objects.
    pub size: u64,
    /// The number of its changes.
    pub version: u64,
    /// The number of its owners.
    pub epoch: u64,
    /// The node that runs it.
    pub owner: Option<String>,
}

impl Summary {
    fn of(name: Name, database: Database, group: u64) -> Self {
        Self {
            name,
            kind: database.kind(),
            size: database.size,
            version: database.version,
            epoch: database.epoch,
            owner: database
                .owner
                .filter(|owner| owner.group == group)
                .map(|owner| owner.node),
        }
    }
}

struct NodeLog(Service, String);

#[async_trait]
impl DataLog for NodeLog {
    async fn call(&self, name: &Name, call: Call) -> Result<Reply, Error> {
        let is_owner = matches!(call, Call::Acquire(_) | Call::Commit(_) | Call::Confirm(_));
        let mut result = self.0.call(&self.1, name, call).await;
        if is_owner && let Ok(reply) = &mut result {
            reply.info = self.0.event_room(name);
        }
        self.0.0.metrics.count(&result);
        result
    }
}

impl Service {
    /// The service of a supervisor's member.
    pub fn new(supervisor: &Supervisor, catalog: Arc<dyn Catalog>) -> Self {
        let (control, free_bytes) = (supervisor.control.clone(), supervisor.free_bytes.clone());
        let service = Self::of(
            Some(control),
            supervisor.member.subscribe(),
            (supervisor.scrub.clone(), supervisor.shortened.clone()),
            free_bytes,
            catalog,
        );
        service.start_clock();
        service
    }

    /// The service of a running store with files, without a control plane and without the removal of expired files.
    pub fn alone(store: Store, catalog: Arc<dyn Catalog>) -> Self {
        let (_, member) = watch::channel(Ok(store));
        let service = Self::of(
            None,
            member,
            Default::default(),
            Arc::new(u64::MAX.into()),
            catalog,
        );
        service.0.clock.turn_off();
        service
    }

    fn of(
        control: Option<Store>,
        member: watch::Receiver<Member>,
        (scrub, shortened): (Arc<Scrub>, Arc<Shortened>),
        free_bytes: Arc<AtomicU64>,
        catalog: Arc<dyn Catalog>,
    ) -> Self {
        Self(Arc::new(Inner {
            control,
            member,
            free_bytes,
            catalog,
            write_locks: std::sync::Mutex::default(),
            usage: std::sync::Mutex::default(),
            metrics: Metrics::new(),
            scrub,
            shortened,
            recent: Recent::default(),
            clock: Arc::default(),
            subjects: std::sync::Mutex::default(),
            subjects_at_backup: std::sync::Mutex::default(),
        }))
    }

    /// The log as the authenticated node may use it.
    pub fn for_node(&self, node: &str) -> Arc<dyn DataLog> {
        Arc::new(NodeLog(self.clone(), node.to_owned()))
    }

    /// Whether the cluster has a data log, as far as this server knows. It is created at its first use.
    pub fn is_created(&self) -> bool {
        let has_group = |control| Roster::local(control).is_ok_and(|found| found.group().is_some());
        self.0.control.as_ref().is_none_or(has_group)
    }

    /// Checks that the log exists or can be created.
    ///
    /// # Errors
    /// [`Error::Disabled`] while a server or node runs an earlier release.
    pub async fn check_enabled(&self) -> Result<(), Error> {
        let Some(control) = self.0.control.as_ref().filter(|_| !self.is_created()) else {
            return Ok(());
        };
        // A server that has just started has not reported its release yet.
        let deadline = Instant::now() + REPORT_WAIT;
        let servers = loop {
            let roster = Roster::local(control).map_err(store_error)?;
            let servers = plan::outdated_servers(&roster, &control.member_statuses());
            if servers.is_empty() || Instant::now() >= deadline {
                break servers;
            }
            sleep(REPORT_WAIT / 20).await;
        };
        let nodes = self.0.catalog.outdated_nodes().await?;
        let (kind, names) = match (servers.is_empty(), nodes.is_empty()) {
            (true, true) => return Ok(()),
            (false, _) => ("servers", servers),
            (true, false) => ("nodes", nodes),
        };
        let more = if names.len() > 5 { " and more" } else { "" };
        Err(Error::Disabled(format!(
            "replicated data is off until the upgrade is finished; these {kind} run an earlier release: {}{more}",
            names[..names.len().min(5)].join(", ")
        )))
    }

    fn running(&self) -> Option<Store> {
        self.0.member.borrow().as_ref().ok().cloned()
    }

    async fn roster(control: &Store) -> Result<Roster, Error> {
        match timeout(START_WAIT, Roster::current(control)).await {
            Ok(Ok(roster)) => Ok(roster),
            _ => Err(Error::Unavailable(
                "the cluster has no quorum: a majority of the servers must be running".into(),
            )),
        }
    }

    /// This server's member; `None` if the cluster has no log.
    async fn store_if_created(&self) -> Result<Option<Store>, Error> {
        if let Some(store) = self.running() {
            return Ok(Some(store));
        }
        if let Some(control) = &self.0.control
            && Self::roster(control).await?.group().is_none()
        {
            return Ok(None);
        }
        self.started().await.map(Some)
    }

    async fn started(&self) -> Result<Store, Error> {
        let mut member = self.0.member.clone();
        drop(timeout(START_WAIT, member.wait_for(Result::is_ok)).await);
        let member = member.borrow().clone();
        member.map_err(|(_, why)| {
            Error::Unavailable(format!("this server does not serve the data log: {why}"))
        })
    }

    /// This server's member, for a call with a token or an ID.
    async fn store(&self) -> Result<Store, Error> {
        self.store_if_created().await?.ok_or(Error::Fenced)
    }

    async fn create_log(&self) -> Result<Store, Error> {
        if let Some(store) = self.store_if_created().await? {
            return Ok(store);
        }
        self.check_enabled().await?;
        if let Some(control) = &self.0.control {
            let roster = Self::roster(control).await?;
            let group = Group {
                token: FileId(rand::random()).to_string(),
                founders: plan::founders(&roster),
                ..Group::default()
            };
            if roster.group().is_none() {
                // If it fails or times out, the member does not start.
                drop(timeout(START_WAIT, control.txn(roster.set_group(group))).await);
            }
        }
        self.started().await
    }

    /// Creates the log and the database unless they exist.
    async fn open(&self, name: &Name, kind: Kind) -> Result<Store, Error> {
        let store = self.create_log().await?;
        let exists = |tx: &mut Transaction| Ok(decide::find(tx, name, kind)?.is_some());
        if log::read_local(&store, exists) != Ok(true) && !log::read(&store, exists).await? {
            self.0.catalog.admit(name, kind).await?;
            let file = random_id();
            log::update(&store, |tx| decide::create(tx, name, kind, &file)).await?;
        }
        Ok(store)
    }

    async fn capacity(&self, store: &Store, name: &Name) -> Result<Capacity, Error> {
        let limits = self.0.catalog.limits(name).await?;
        let mut usage = self.0.usage.lock().unwrap_or_else(PoisonError::into_inner);
        let (used_by_others, held) = (usage.of_others(store, name)?, usage.of_namespace(name));
        drop(usage);
        let free_here = self.0.free_bytes.load(Ordering::Relaxed);
        Ok(Capacity {
            limits,
            used_by_others,
            disk_bytes: space::usable(store, free_here).share(held),
        })
    }

    fn write_lock(&self, name: &Name) -> Arc<Mutex<()>> {
        let mut locks = self
            .0
            .write_locks
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(name.clone()).or_default().clone()
    }

    async fn call(&self, node: &str, name: &Name, call: Call) -> Result<Reply, Error> {
        let done = |()| Reply::default();
        match &call {
            Call::Acquire(call) => self.acquire(node, name, call).await,
            Call::Read(call) => transfer::read_database(&self.store().await?, name, call).await,
            Call::Commit(call) => self.commit(name, call.clone()).await,
            Call::Confirm(call) => {
                let store = self.store().await?;
                let capacity = self.capacity(&store, name).await?;
                let confirm = |tx: &mut Transaction| {
                    let mut database = sqlite::owned(tx, name, &call.token)?;
                    decide::takeover::respond(tx, name, &mut database);
                    Ok(sqlite::confirmation(&database, &capacity))
                };
                log::update(&store, confirm).await
            }
            Call::Release(call) => {
                let Some(store) = self.store_if_created().await? else {
                    return Ok(Reply::default());
                };
                let release = |tx: &mut Transaction| sqlite::release(tx, name, &call.token);
                log::update(&store, release).await.map(done)
            }
            Call::BeginUpload(call) if !call.token.is_empty() => {
                let upload = random_id();
                let begin = |tx: &mut Transaction| {
                    sqlite::owned(tx, name, &call.token)?;
                    uploads::begin(tx, name, &upload, Kind::SQLite)
                };
                log::update(&self.store().await?, begin).await?;
                Ok(Reply {
                    upload,
                    ..Reply::default()
                })
            }
            Call::Append(call) => {
                let store = self.store().await?;
                let capacity = self.capacity(&store, name).await?;
                let append = |tx: &mut Transaction| uploads::append(tx, name, call, &capacity);
                log::update(&store, append).await.map(done)
            }
            Call::AbortUpload(file) => {
                let store = self.store().await?;
                transfer::abort(&store, name, file).await.map(done)
            }
            Call::ReadObject(call) => {
                self.0.catalog.authorize(node, name).await?;
                transfer::read_object(&self.store().await?, name, call).await
            }
            _ => self.call_blob_store(node, name, &call).await,
        }
    }

    async fn acquire(
        &self,
        node: &str,
        name: &Name,
        call: &calls::Acquire,
    ) -> Result<Reply, Error> {
        let is_granted = |tx: &mut Transaction| sqlite::is_granted(tx, name, node);
        let is_known = |store: Store| log::read_local(&store, is_granted) == Ok(true);
        if !self.running().is_some_and(is_known)
            && let Err(denied) = self.0.catalog.authorize(node, name).await
        {
            match self.store_if_created().await? {
                Some(store) if log::read(&store, is_granted).await? => {}
                _ => return Err(denied),
            }
        }
        let store = self.open(name, Kind::SQLite).await?;
        let call = &ownership::remove_silent_owner(&store, name, node, call).await?;
        let (capacity, tokens) = (
            self.capacity(&store, name).await?,
            [random_id(), random_id()],
        );
        log::update(&store, |tx| {
            sqlite::acquire(tx, name, node, call, &tokens, &capacity)
        })
        .await
    }

    async fn commit(&self, name: &Name, mut call: calls::Commit) -> Result<Reply, Error> {
        let (events, call) = (self.take_events(name, &mut call).await?, &call);
        sqlite::check_commit(call)?;
        let store = self.store().await?;
        log::yield_to_waiting(&store, name).await;
        let journal_size = match call.upload.is_empty() {
            true => None,
            false => transfer::check_journal(&store, name, call).await?,
        };
        let capacity = self.capacity(&store, name).await?;
        let (retention, mut saved) = (
            self.retention_for_commit(&store, name).await?,
            self.0.recent.take(name),
        );
        let commit = |tx: &mut Transaction, recorder: &mut Recorder| {
            decide::outbox::with_commit(tx, (name, call), events.as_ref(), |tx| {
                sqlite::commit(tx, name, call, journal_size, &capacity, recorder)
            })
        };
        let reply = loop {
            let change = self.change(&store, retention).await?;
            match recording::update(&store, name, change, &mut saved, commit).await? {
                Some(reply) => break reply,
                None => transfer::apply_journal(&store, name).await?,
            }
        };
        self.0.recent.put(name, saved);
        // The commit is durable. If this fails, the next call continues it.
        if !call.upload.is_empty()
            && let Err(error) = transfer::apply_journal(&store, name).await
        {
            tracing::debug!(%error, %name, "a journal was not applied completely");
        }
        Ok(reply)
    }

    async fn call_blob_store(&self, node: &str, name: &Name, call: &Call) -> Result<Reply, Error> {
        self.0.catalog.authorize(node, name).await?;
        let store = self.open(name, Kind::Blobs).await?;
        let (capacity, file) = (self.capacity(&store, name).await?, random_id());
        let decide = |tx: &mut Transaction| blobs::decide(tx, name, call, &file, &capacity);
        match call {
            Call::StatContainer(_) | Call::ListObjects(_) => {
                return log::read(&store, decide).await;
            }
            // Only a store's first one writes.
            Call::StatObject(_) => return log::update(&store, decide).await,
            _ => {}
        }
        log::yield_to_waiting(&store, name).await;
        let lock = self.write_lock(name);
        let Ok(_turn) = timeout(CALL_TIMEOUT / 5, lock.lock()).await else {
            return Err(Error::Unavailable(format!(
                "too many writes to {name} are waiting for a quorum of the servers"
            )));
        };
        log::update(&store, decide).await
    }

    /// All databases.
    ///
    /// # Errors
    /// A transient error, as for all methods below.
    pub async fn list(&self) -> Result<Vec<Summary>, Error> {
        match self.store_if_created().await? {
            Some(store) => log::read(&store, summaries).await,
            None => Ok(Vec::new()),
        }
    }

    /// The log's group and revision, which change with any database; `None` if the cluster has no log.
    pub async fn position(&self) -> Result<Option<(u64, u64)>, Error> {
        let Some(store) = self.store_if_created().await? else {
            return Ok(None);
        };
        log::barrier(&store).await?;
        Ok(Some((store.status().cluster_id, store.revision())))
    }

    /// One database.
    pub async fn get(&self, name: &Name) -> Result<Option<Summary>, Error> {
        let Some(store) = self.store_if_created().await? else {
            return Ok(None);
        };
        let found = log::read(&store, |tx| tx.get(records::database(name))).await?;
        Ok(found.map(|database| Summary::of(name.clone(), database, store.status().cluster_id)))
    }

    /// Deletes a database if it exists and `confirm` then returns true. Afterwards no node serves its data. One that is created
    /// after `confirm` has begun is not deleted, however long the caller is paused. The content is kept for its retention.
    pub async fn delete_if(
        &self,
        name: &Name,
        confirm: impl Future<Output = Result<bool, Error>>,
    ) -> Result<(), Error> {
        let Some(store) = self.store_if_created().await? else {
            return Ok(());
        };
        let created = log::read(&store, |tx| tx.created_at(records::database(name))).await?;
        let (Some(created), true) = (created, confirm.await?) else {
            return Ok(());
        };
        tracing::info!(database = %name, "deleting the content of a database");
        let (change, origin) = (
            self.change(&store, self.retention(&store, name).await?)
                .await?,
            self.0.catalog.origin(name).await?,
        );
        if log::update(&store, |tx| {
            removal::begin_deletion(tx, name, created, (&change, &origin))
        })
        .await?
        {
            sleep(TAKEOVER_WAIT).await;
        }
        while log::update(&store, |tx| removal::continue_deletion(tx, name)).await? {}
        Ok(())
    }

    /// Lets a node acquire a SQLite database for a minute, and creates that if necessary.
    pub async fn grant(&self, name: &Name, node: &str) -> Result<(), Error> {
        let store = self.open(name, Kind::SQLite).await?;
        log::update(&store, |tx| sqlite::grant(tx, name, node)).await
    }

    /// Whether the event dispatcher has stored anything.
    pub async fn has_events(&self) -> Result<bool, Error> {
        match self.store_if_created().await? {
            Some(store) => EventLog::is_used(&store).await,
            None => Ok(false),
        }
    }

    /// Makes the caller the only writer of events, and creates the log if necessary.
    pub async fn open_events(&self) -> Result<EventLog, Error> {
        let store = self.create_log().await?;
        EventLog::open(store, self.0.control.as_ref(), self.0.free_bytes.clone()).await
    }

    /// Whether every server has this feature level; `None` if that depends on one that has not reported its level.
    pub fn servers_have_level(&self, level: u32) -> Option<bool> {
        let Some(control) = &self.0.control else {
            return Some(true);
        };
        let mut statuses = control.member_statuses().into_iter();
        match statuses.any(|one| one.version.is_some() && one.feature_level < level) {
            true => Some(false),
            false => (control.feature_level() >= level).then_some(true),
        }
    }

    /// The whole log as of one moment, for [`crate::restore`]; `None` if the cluster has none.
    pub async fn backup(&self) -> Result<Option<Backup>, Error> {
        let Some(store) = self.store_if_created().await? else {
            return Ok(None);
        };
        log::barrier(&store).await?;
        self.remember_damage(&store)?;
        Ok(Some(store.backup()))
    }

    /// Whether a call that failed here with this error should go to another server.
    pub fn is_local_failure(&self, error: &Error) -> bool {
        (error.is_transient() && !self.has_leader()) || log::is_file_error(error)
    }

    /// Whether this server's member runs and knows a leader.
    fn has_leader(&self) -> bool {
        self.running().is_some_and(|store| store.leader().is_some())
    }
}

fn summaries(tx: &mut Transaction) -> Result<Vec<Summary>, Error> {
    let all = tx
        .list(KeyRange::prefix(records::DATABASES), 0)?
        .into_iter();
    let summary = |(key, database): (Bytes, _)| {
        records::name_of_database(&key).map(|name| Summary::of(name, database, tx.group))
    };
    Ok(all.filter_map(summary).collect())
}
