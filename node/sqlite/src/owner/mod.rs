//! A database that this node owns.

mod closed;
mod demand;
mod download;
mod shipper;

pub(crate) use closed::ClosedCopy;
pub(crate) use demand::Origin;

use crate::events::{self, Producer};
use crate::retry::Servers;
use bytes::Bytes;
use demand::Demand;
use euston_data::Name;
use euston_data::log::{Call, Commit, Confirm, Extent, Ownership, READ_LEASE};
use euston_databases::sqlite::replica::{
    Cause, FILE, Failure, Pinned, Replica, Response, SessionPool, State, Work,
};
use euston_databases::{Error, Limits};
use euston_platform::clock;
use euston_shares::Tenant;
use parking_lot::Mutex;
use prometheus::Histogram;
use shipper::Shipper;
use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

/// Between renewals of the lease that no result waits for. They keep other nodes from taking a database that is in use.
const HEARTBEAT: Duration = Duration::from_millis(400);

/// A successful `Acquire`.
pub(crate) struct Grant {
    pub(crate) ownership: Ownership,
    /// Identifies the servers' file. Empty from an earlier release.
    pub(crate) file: Bytes,
    pub(crate) bytes_max: u64,
    pub(crate) event_room: Option<u64>,
    /// When it was sent, as time since boot.
    pub(crate) sent_at: Duration,
}

pub(crate) struct Owned {
    pub(crate) replica: Arc<Replica>,
    pub(crate) name: Name,
    pub(crate) namespace: Tenant,
    caller_token: Bytes,
    demand: Mutex<Demand>,
    size: AtomicU64,
    /// The version that the servers have.
    version: AtomicU64,
    called: Notify,
    /// Asks its task to release it, to make room for another database.
    pub(crate) evict: Notify,
}

/// A session on this node. It does not keep a released database's files open.
pub(crate) struct LocalSession {
    pub(crate) owned: Weak<Owned>,
    pub(crate) pinned: Pinned,
}

/// Sends commits and renews the lease. Dropping it closes the replica.
pub(crate) struct Replicator {
    pub(crate) owned: Arc<Owned>,
    servers: Servers,
    token: Bytes,
}

impl Owned {
    pub(crate) async fn call(
        self: &Arc<Self>,
        (origin, producer): (Origin, Arc<Producer>),
        work: &Arc<Work>,
        state: &State,
        session: Option<Pinned>,
        limits: &Arc<dyn Limits>,
    ) -> Result<Response<LocalSession>, Failure> {
        {
            let mut demand = self.demand.lock();
            demand.record(origin, Instant::now());
        }
        self.called.notify_one();
        let response = self
            .replica
            .call_as(Some(producer), work, state, session, limits)
            .await?;
        Ok(response.map_session(|pinned| LocalSession {
            owned: Arc::downgrade(self),
            pinned,
        }))
    }

    /// Sets no further timer while the database is not in use.
    async fn next_heartbeat(&self, idle_timeout: Duration) {
        loop {
            sleep(HEARTBEAT).await;
            let demand = *self.demand.lock();
            if !self.replica.is_idle()
                || demand.is_recent(Instant::now(), idle_timeout, self.size())
            {
                return;
            }
            self.called.notified().await;
        }
    }

    /// Compares in constant time.
    pub(crate) fn accepts(&self, token: &[u8]) -> bool {
        let pairs = token.iter().zip(&self.caller_token);
        token.len() == self.caller_token.len() && pairs.fold(0, |all, (a, b)| all | (a ^ b)) == 0
    }

    pub(crate) fn last_use(&self) -> Instant {
        self.demand.lock().used
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    /// See [`Demand::has_left`].
    pub(crate) fn demand_has_left(&self, idle_timeout: Duration) -> bool {
        let demand = *self.demand.lock();
        demand.has_left(Instant::now(), idle_timeout, self.size())
    }

    /// Restarts the times after which it is released.
    pub(crate) fn reset_demand(&self) {
        *self.demand.lock() = Demand::new(Instant::now());
    }
}

impl Replicator {
    /// Downloads the database into `directory` and opens it.
    pub(crate) async fn start(
        servers: &Servers,
        grant: &Grant,
        (directory, closed): (PathBuf, Option<ClosedCopy>),
        pool: Arc<SessionPool>,
    ) -> Result<Self, Cause> {
        let (ownership, sent_at) = (&grant.ownership, grant.sent_at);
        download::download(servers, ownership, (directory.clone(), closed)).await?;
        let is_new = ownership.size == 0;
        let open = move || {
            let file = directory.join(FILE);
            let replica = Replica::open(directory, pool, READ_LEASE, sent_at);
            let first_page = (is_new && replica.is_ok()).then(|| std::fs::read(file));
            Ok((replica, first_page.transpose()?))
        };
        let (replica, first_page) = on_disk(open).await.map_err(disk_failure)?;
        let replica = replica.map_err(|error| match error {
            Error::Full => Cause::Full,
            error => Cause::Failed(error.to_string()),
        })?;
        replica.set_event_room(grant.event_room);
        replica.confirm(sent_at, grant.bytes_max);
        let replicator = Self {
            owned: Arc::new(Owned {
                replica,
                name: servers.name.clone(),
                namespace: Tenant::namespace(servers.name.namespace()),
                caller_token: ownership.caller_token.clone(),
                demand: Mutex::new(Demand::new(Instant::now())),
                size: AtomicU64::new(ownership.size),
                version: AtomicU64::new(ownership.version),
                called: Notify::new(),
                evict: Notify::new(),
            }),
            servers: servers.clone(),
            token: ownership.token.clone(),
        };
        // SQLite wrote it to the file, not to the WAL.
        if let Some(page) = first_page {
            let commit = Commit {
                size: page.len() as u64,
                extents: vec![Extent {
                    offset: 0,
                    data: page.into(),
                }],
                ..Commit::default()
            };
            replicator.owned.size.store(commit.size, Ordering::Relaxed);
            let mut shipper = replicator.shipper();
            let committed = shipper.commit(commit, Duration::ZERO).await;
            committed.map_err(|stopped| stopped.cause)?;
            replicator
                .owned
                .version
                .store(shipper.version, Ordering::Relaxed);
        }
        Ok(replicator)
    }

    fn shipper(&self) -> Shipper {
        Shipper {
            servers: self.servers.clone(),
            replica: self.owned.replica.clone(),
            token: self.token.clone(),
            version: self.owned.version.load(Ordering::Relaxed),
        }
    }

    /// Runs until the replica is closed.
    pub(crate) async fn run(self, idle_timeout: Duration, commit_durations: &Histogram) {
        let (report, lease_lost) = oneshot::channel();
        let renew = async {
            let _ = report.send(self.renew(idle_timeout).await);
            std::future::pending().await
        };
        let stored = [&self.owned.size, &self.owned.version];
        tokio::select! {
            () = self.shipper().run(lease_lost, stored, commit_durations) => {}
            () = renew => {}
        }
    }

    async fn renew(&self, idle_timeout: Duration) -> Cause {
        let replica = &self.owned.replica;
        loop {
            let is_needed = tokio::select! {
                () = replica.wait_for_renewal() => true,
                () = self.owned.next_heartbeat(idle_timeout) => false,
            };
            let limit = if is_needed {
                self.servers.timeout
            } else {
                READ_LEASE
            };
            let (token, sent_at) = (self.token.clone(), clock::since_boot());
            match self
                .servers
                .call_within(limit, Call::Confirm(Confirm { token }))
                .await
            {
                Ok(reply) => {
                    replica.set_event_room(events::room(&reply));
                    replica.confirm(sent_at, reply.bytes_max);
                }
                Err(failed) if is_needed || failed.cause() == Cause::Moved => {
                    return failed.cause();
                }
                // A long statement outlasts an outage of the servers.
                Err(_) => {}
            }
        }
    }
}

impl Grant {
    /// Renews the lease until it is dropped, so that no other node takes the database before it is open.
    pub(crate) async fn hold(&self, servers: &Servers) -> Infallible {
        loop {
            sleep(HEARTBEAT).await;
            let confirm = Call::Confirm(Confirm {
                token: self.ownership.token.clone(),
            });
            // A later call reports the failure.
            let _ = servers.call_within(READ_LEASE, confirm).await;
        }
    }
}

impl Drop for Replicator {
    fn drop(&mut self) {
        self.owned.replica.close(Cause::Moved);
    }
}

pub(crate) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

fn disk_failure(error: io::Error) -> Cause {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Cause::Full,
        _ => Cause::Failed(format!("the node's copy of the database failed: {error}")),
    }
}
