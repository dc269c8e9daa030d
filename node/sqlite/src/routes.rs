//! Where each database is, and the task that takes, keeps and releases its ownership.
//!
//! A name has an entry for as long as it has a task. Only that task changes the entry, except that a route to another node
//! may be replaced.

use crate::config::Config;
use crate::metrics::Metrics;
use crate::owner::{ClosedCopy, Grant, Owned, Replicator, on_disk};
use crate::retry::Servers;
use euston_data::log::{Acquire, Call, Owner, Release, Reply, TAKEOVER_WAIT};
use euston_data::{Name, execute};
use euston_databases::Error;
use euston_databases::sqlite::replica::{Cause, SessionPool};
use euston_platform::clock;
use euston_shares::{Permit, Pool, Tenant};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A route to another node is forgotten after this time, so that the servers authorize its use again.
const ROUTE_LIFETIME: Duration = Duration::from_secs(30);
/// How long new calls wait while a voluntary release waits for calls and transactions in progress. It is then cancelled.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// The same when the node stops. What is still in progress then fails.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_POLL: Duration = Duration::from_millis(2);
/// Without a release, the next owner only has to wait longer.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between evictions while a database waits for room.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);
/// Checks of demand per idle timeout.
const DEMAND_CHECKS: u32 = 5;
/// The longest that a call waits for a download.
const PENDING_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone)]
pub(crate) enum Route {
    Local(Arc<Owned>),
    Remote(Arc<Owner>),
}

#[derive(Clone)]
enum Entry {
    Ready(Route),
    /// Ownership is changing. The sender reports an error, or is dropped once the entry has changed.
    Pending(watch::Receiver<Option<Error>>),
}

type Progress = watch::Sender<Option<Error>>;

pub(crate) struct Routes {
    pub(crate) config: Arc<Config>,
    pub(crate) metrics: Metrics,
    /// Asks all owners to release their databases.
    stopping: CancellationToken,
    /// Ends all tasks at once.
    pub(crate) aborted: CancellationToken,
    /// The directory for each [`ClosedCopy`].
    pub(crate) closed_copies: OnceLock<PathBuf>,
    entries: Mutex<HashMap<Name, Entry>>,
    pool: Arc<SessionPool>,
    /// A permit for each owned database.
    room: Pool,
    /// Numbers the directories of copies.
    copies: AtomicU64,
    tasks: TaskTracker,
    runtime: Handle,
}

impl Routes {
    pub(crate) fn new(config: Arc<Config>, metrics: Metrics) -> Self {
        Self {
            room: Pool::new(
                config
                    .owned_max
                    .saturating_add(config.owned_max.div_ceil(7)),
            ),
            config,
            metrics,
            stopping: CancellationToken::new(),
            aborted: CancellationToken::new(),
            closed_copies: OnceLock::new(),
            entries: Mutex::default(),
            pool: Arc::default(),
            copies: AtomicU64::new(0),
            tasks: TaskTracker::new(),
            runtime: Handle::current(),
        }
    }

    /// Finds the owner of a database, or becomes it.
    pub(crate) async fn find(self: &Arc<Self>, name: &Name) -> Result<Route, Error> {
        loop {
            let pending = {
                let mut entries = self.entries.lock();
                match entries.get(name) {
                    Some(Entry::Ready(route)) => return Ok(route.clone()),
                    Some(Entry::Pending(pending)) => pending.clone(),
                    None => self.start(&mut entries, name, 0),
                }
            };
            self.wait(pending).await?;
        }
    }

    /// The database, if this node owns it once any change in progress has ended.
    pub(crate) async fn find_owned(&self, name: &Name) -> Option<Arc<Owned>> {
        loop {
            let entry = self.entries.lock().get(name)?.clone();
            match entry {
                Entry::Ready(Route::Local(owned)) => return Some(owned),
                Entry::Ready(Route::Remote(_)) => return None,
                Entry::Pending(pending) => self.wait(pending).await.ok()?,
            }
        }
    }

    /// Takes a database from an owner that does not serve it, unless it has another one by now or the owner still uses it.
    pub(crate) fn replace(self: &Arc<Self>, name: &Name, owner: &Arc<Owner>) {
        let mut entries = self.entries.lock();
        if leads_to(entries.get(name), owner) {
            self.start(&mut entries, name, owner.epoch);
        }
    }

    /// Releases all databases, and takes no further ones.
    pub(crate) async fn stop(&self) {
        self.stopping.cancel();
        self.tasks.close();
        let _ = timeout(STOP_TIMEOUT + RELEASE_TIMEOUT * 2, self.tasks.wait()).await;
    }

    async fn wait(&self, mut pending: watch::Receiver<Option<Error>>) -> Result<(), Error> {
        let ended = timeout(PENDING_TIMEOUT, pending.wait_for(Option::is_some)).await;
        match ended.map(|error| error.ok().and_then(|error| error.clone())) {
            Ok(Some(error)) => Err(error),
            Ok(None) if self.aborted.is_cancelled() => Err(failure(stopping())),
            Ok(None) => Ok(()),
            Err(_) => Err(Error::Connection(format!(
                "the database could not be opened within {PENDING_TIMEOUT:?}"
            ))),
        }
    }

    fn start(
        self: &Arc<Self>,
        entries: &mut HashMap<Name, Entry>,
        name: &Name,
        take_from_epoch: u64,
    ) -> watch::Receiver<Option<Error>> {
        let (progress, pending) = watch::channel(None);
        entries.insert(name.clone(), Entry::Pending(pending.clone()));
        let task = Box::pin(self.clone().run(name.clone(), take_from_epoch, progress));
        let task = self.aborted.clone().run_until_cancelled_owned(task);
        self.tasks.spawn_on(task, &self.runtime);
        pending
    }

    fn set(&self, name: &Name, entry: Entry) {
        self.entries.lock().insert(name.clone(), entry);
    }

    fn set_pending(&self, name: &Name) -> Progress {
        let (progress, pending) = watch::channel(None);
        self.set(name, Entry::Pending(pending));
        progress
    }

    async fn run(self: Arc<Self>, name: Name, take_from_epoch: u64, progress: Progress) {
        let servers = Servers::new(&self.config, name.clone());
        let acquire = Call::Acquire(Acquire {
            address: self.config.address.clone(),
            take_from_epoch,
        });
        let sent_at = clock::since_boot();
        let reply = match self.stopping.is_cancelled() {
            true => Err(stopping()),
            false => servers.call(acquire).await.map_err(Cause::from),
        };
        let event_room = reply.as_ref().ok().and_then(crate::events::room);
        let (progress, ended) = match reply {
            Ok(Reply {
                ownership: Some(ownership),
                data: file,
                bytes_max,
                ..
            }) => {
                let grant = Grant {
                    ownership,
                    file,
                    bytes_max,
                    event_room,
                    sent_at,
                };
                // The servers reply at once if the former owner has released the database.
                let has_waited =
                    take_from_epoch != 0 && clock::since_boot() >= sent_at + TAKEOVER_WAIT;
                self.own(&servers, (&grant, has_waited), progress).await
            }
            Ok(Reply {
                owner: Some(owner), ..
            }) => return self.forward(&name, owner, progress).await,
            Ok(_) => (
                progress,
                Err(Cause::Failed("the servers named no owner".into())),
            ),
            Err(cause) => (progress, Err(cause)),
        };
        self.entries.lock().remove(&name);
        if let Err(cause) = ended {
            progress.send_replace(Some(failure(cause)));
        }
    }

    async fn forward(&self, name: &Name, owner: Owner, progress: Progress) {
        let owner = Arc::new(owner);
        self.set(name, Entry::Ready(Route::Remote(owner.clone())));
        drop(progress);
        self.stopping
            .run_until_cancelled(sleep(ROUTE_LIFETIME))
            .await;
        let mut entries = self.entries.lock();
        if leads_to(entries.get(name), &owner) {
            entries.remove(name);
        }
    }

    /// Serves a database until it is released or lost. Leaves the entry pending, and returns its sender.
    async fn own(
        &self,
        servers: &Servers,
        (grant, has_waited): (&Grant, bool),
        mut progress: Progress,
    ) -> (Progress, Result<(), Cause>) {
        let name = &servers.name;
        let mut lease_ends = Instant::now();
        if grant.ownership.must_wait {
            lease_ends += TAKEOVER_WAIT;
        }
        if grant.ownership.must_wait || has_waited {
            self.metrics.takeovers.inc();
            tracing::info!(database = %name, epoch = grant.ownership.epoch, "taking over a database");
        }
        let number = self.copies.fetch_add(1, Ordering::Relaxed);
        let directory = self.config.directory.join(number.to_string());
        let closed = self
            .closed_copies
            .get()
            .and_then(|all| ClosedCopy::of(all, grant));
        let places = (directory.clone(), closed.clone());
        let start = async {
            self.evict_for(grant.ownership.size);
            let room = self.make_room(&Tenant::namespace(name.namespace())).await?;
            let started = Replicator::start(servers, grant, places, self.pool.clone());
            Ok((room, started.await?))
        };
        let ready = async {
            let started = self.stopping.run_until_cancelled(start).await;
            if grant.ownership.must_wait {
                sleep_until(lease_ends).await;
            }
            started
        };
        let started = tokio::select! {
            started = Box::pin(ready) => started,
            never = grant.hold(servers) => match never {},
        };
        let ended = match started.unwrap_or_else(|| Err(stopping())) {
            Ok((_room, replicator)) => {
                let owned = replicator.owned.clone();
                progress = self.serve(name, replicator, progress).await;
                if let Some(copy) = closed.filter(|_| self.stopping.is_cancelled())
                    && let Err(error) = copy.keep(owned).await
                {
                    tracing::info!(database = %name, %error, "discarding the node's copy of a database");
                }
                Ok(())
            }
            // Callers ask for the new owner.
            Err(Cause::Moved) => Ok(()),
            Err(cause) => Err(cause),
        };
        let token = grant.ownership.token.clone();
        let release = servers.call_within(RELEASE_TIMEOUT, Call::Release(Release { token }));
        // What cannot be removed now is removed at the next start.
        let _ = tokio::join!(release, on_disk(move || std::fs::remove_dir_all(directory)));
        (progress, ended)
    }

    async fn serve(&self, name: &Name, replicator: Replicator, progress: Progress) -> Progress {
        let owned = replicator.owned.clone();
        let (mut progress, mut is_stopping) = (Some(progress), false);
        let release = async {
            loop {
                owned.reset_demand();
                self.set(name, Entry::Ready(Route::Local(owned.clone())));
                progress = None;
                tokio::select! {
                    () = self.demand_leaves(&owned) => {}
                    () = owned.evict.notified() => {}
                    () = self.stopping.cancelled() => is_stopping = true,
                }
                progress = Some(self.set_pending(name));
                let patience = if is_stopping {
                    STOP_TIMEOUT
                } else {
                    DRAIN_TIMEOUT
                };
                if timeout(patience, drain(&owned)).await.is_ok() || is_stopping {
                    return;
                }
            }
        };
        self.metrics.owned.inc();
        tokio::select! {
            () = replicator.run(self.config.idle_timeout, &self.metrics.commits) => {}
            () = release => {}
        }
        self.metrics.owned.dec();
        progress.unwrap_or_else(|| self.set_pending(name))
    }

    async fn demand_leaves(&self, owned: &Owned) {
        let idle_timeout = self.config.idle_timeout;
        while !owned.demand_has_left(idle_timeout) {
            sleep(idle_timeout / DEMAND_CHECKS).await;
        }
    }

    async fn make_room(&self, tenant: &Tenant) -> Result<Permit, Cause> {
        if let Some(permit) = self.room.try_acquire(tenant, 1) {
            return Ok(permit);
        }
        let evict = async {
            loop {
                self.evict_one(tenant);
                sleep(EVICTION_INTERVAL).await;
            }
        };
        tokio::select! {
            permit = self.room.acquire(tenant, 1) => Ok(permit),
            _ = timeout(self.config.retry_timeout, evict) => Err(Cause::Failed(format!(
                "the node has too many other databases in use, {} of them in this namespace", self.room.held(tenant).0
            ))),
        }
    }

    /// The owned databases, with the least recently used first.
    fn owned(&self) -> Vec<Arc<Owned>> {
        let local = |entry: &Entry| match entry {
            Entry::Ready(Route::Local(owned)) => Some(owned.clone()),
            _ => None,
        };
        let mut owned: Vec<_> = self.entries.lock().values().filter_map(local).collect();
        owned.sort_by_cached_key(|owned| owned.last_use());
        owned
    }

    /// Releases an idle database of the namespace that has most, unless that has fewer than `tenant`.
    fn evict_one(&self, tenant: &Tenant) {
        let held = |owned: &Arc<Owned>| self.room.held(&owned.namespace);
        let all = self
            .owned()
            .into_iter()
            .filter(|owned| owned.replica.is_idle());
        let candidates = all.filter(|owned| held(owned) >= self.room.held(tenant));
        if let Some(owned) = candidates.min_by_key(|owned| std::cmp::Reverse(held(owned))) {
            owned.evict.notify_one();
        }
    }

    /// Releases copies that are not in use, until a new one of `size` bytes fits into the budget.
    fn evict_for(&self, size: u64) {
        let owned = self.owned();
        let total = size + owned.iter().map(|owned| owned.size()).sum::<u64>();
        let mut excess = total.saturating_sub(self.config.copies_bytes_max);
        for owned in owned {
            let is_unused = owned.last_use().elapsed() >= self.config.in_use_timeout;
            if excess > 0 && is_unused && owned.replica.is_idle() {
                excess = excess.saturating_sub(owned.size());
                owned.evict.notify_one();
            }
        }
    }
}

/// Closes a replica as soon as it is idle.
async fn drain(owned: &Owned) {
    while !owned.replica.close_if_idle() {
        sleep(DRAIN_POLL).await;
    }
}

fn leads_to(entry: Option<&Entry>, owner: &Arc<Owner>) -> bool {
    matches!(entry, Some(Entry::Ready(Route::Remote(known))) if Arc::ptr_eq(known, owner))
}

fn stopping() -> Cause {
    Cause::Failed(execute::STOPPING.into())
}

fn failure(cause: Cause) -> Error {
    match cause {
        Cause::Full => Error::Full,
        Cause::Moved => Error::Connection("the database was replaced or deleted".into()),
        Cause::Failed(why) => Error::Connection(why),
    }
}
