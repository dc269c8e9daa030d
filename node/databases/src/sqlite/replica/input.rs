//! The way of a job to a session, and the writer lock.
//!
//! Dropping a [`Job`], a [`Pinned`] or a [`WriterLock`] takes a mutex of the replica, so none is dropped while one is held.

use super::events::Publisher;
use super::handle::Replica;
use super::output::Responder;
use super::{Cause, State, Work, session};
use crate::pool::CALL_TIMEOUT;
use crate::{Charge, Limits};
use parking_lot::MutexGuard;
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How often a session that waits for the writer lock checks whether its caller still does.
const CALLER_CHECK: Duration = Duration::from_millis(50);
/// A waiter is about to fail this long before its timeout, or after half of a shorter one.
const EXPIRY_MARGIN: Duration = Duration::from_millis(500);

/// Bounded by the callers' limits on connections: each has at most one call.
#[derive(Default)]
pub(super) struct Input {
    is_closed: bool,
    pub(super) is_locked: bool,
    /// With the time from which each is about to fail.
    waiters: VecDeque<(u64, Waiter, Option<Instant>)>,
    /// Removing a session ends it.
    sessions: HashMap<u64, SyncSender<Job>>,
    /// The last one has the most current page cache.
    idle: Vec<u64>,
}

enum Waiter {
    Session(SyncSender<WriterLock>),
    /// Gets a session together with the lock. A queue of writes then runs on one thread, without context switches.
    Job(Job),
}

/// `None` for a waiter that only tries the lock.
fn expiry(patience: Duration) -> Option<Instant> {
    let after = patience - EXPIRY_MARGIN.min(patience / 2);
    (Instant::now().checked_add(after)).filter(|_| after >= CALLER_CHECK)
}

pub(super) struct Job {
    pub(super) work: Arc<Work>,
    pub(super) state: State,
    pub(super) limits: Arc<dyn Limits>,
    pub(super) publisher: Option<Arc<dyn Publisher>>,
    /// Alive while the caller waits.
    pub(super) caller: Weak<Charge>,
    pub(super) pinned: Option<Pinned>,
    pub(super) lock: Option<WriterLock>,
    pub(super) responder: Responder,
}

/// A session that serves one connection. Dropping it closes the session, which rolls back an open transaction.
pub struct Pinned {
    replica: Weak<Replica>,
    id: u64,
}

impl Pinned {
    pub(super) fn new(replica: &Arc<Replica>, id: u64) -> Self {
        let replica = Arc::downgrade(replica);
        Self { replica, id }
    }

    /// Leaves the session open.
    pub(super) fn detach(mut self) {
        self.replica = Weak::new();
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        if let Some(replica) = self.replica.upgrade() {
            replica.remove_session(self.id);
        }
    }
}

/// The right to write. It passes to waiters in their order.
pub(super) struct WriterLock(Arc<Replica>);

impl Drop for WriterLock {
    fn drop(&mut self) {
        if !self.0.output.lock().gate.is_settled() {
            let why = "a session of the database's owner failed during a commit";
            self.0.close(Cause::Failed(why.into()));
        }
        let mut input = self.0.input.lock();
        let next = input.waiters.pop_front();
        input.is_locked = next.is_some();
        drop(input);
        let Some((_, waiter, _)) = next else { return };
        let lock = Self(self.0.clone());
        match waiter {
            // If the session has just given up, the lock is dropped and passes on.
            Waiter::Session(session) => drop(session.try_send(lock)),
            Waiter::Job(mut job) => {
                job.lock = Some(lock);
                self.0.dispatch(job);
            }
        }
    }
}

/// Takes a job that has not started out of the queue, when its caller stops waiting.
pub(super) struct Queued<'a>(&'a Replica, pub(super) u64);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.withdraw(self.1);
    }
}

impl Replica {
    /// Ends all sessions, and fails the jobs that wait for the lock.
    pub(super) fn close_input(&self) {
        let mut input = self.input.lock();
        input.is_closed = true;
        input.idle.clear();
        let sessions = std::mem::take(&mut input.sessions);
        let waiters = std::mem::take(&mut input.waiters);
        drop(input);
        drop(sessions);
        for (_, waiter, _) in waiters {
            if let Waiter::Job(job) = waiter {
                self.refuse(job);
            }
        }
    }

    /// Runs a job once it has the writer lock.
    pub(super) fn enqueue(self: &Arc<Self>, mut job: Job) -> Option<Queued<'_>> {
        let mut input = self.input.lock();
        if input.is_locked && !input.is_closed {
            let id = self.new_id();
            let expiry = expiry(job.state.lock_timeout.min(CALL_TIMEOUT));
            input.waiters.push_back((id, Waiter::Job(job), expiry));
            return Some(Queued(self, id));
        }
        job.lock = self.try_lock(&mut input);
        drop(input);
        self.dispatch(job);
        None
    }

    /// Sends a job to its own session, an idle one or a new one.
    pub(super) fn dispatch(self: &Arc<Self>, job: Job) {
        let mut input = self.input.lock();
        let known = match &job.pinned {
            Some(pinned) if Weak::as_ptr(&pinned.replica) == Arc::as_ptr(self) => Some(pinned.id),
            Some(_) => None,
            None => input.idle.pop(),
        };
        let is_new = known.is_none() && job.pinned.is_none() && !input.is_closed;
        if !is_new {
            let sent = match known.and_then(|id| input.sessions.get(&id)) {
                Some(session) => session.try_send(job),
                None => Err(TrySendError::Disconnected(job)),
            };
            drop(input);
            if let Err(TrySendError::Full(job) | TrySendError::Disconnected(job)) = sent {
                self.refuse(job);
            }
            return;
        }
        let (id, (sender, jobs)) = (self.new_id(), mpsc::sync_channel(1));
        input.sessions.insert(id, sender);
        drop(input);
        let (replica, tenant) = (self.clone(), job.limits.tenant());
        let session = Box::new(move || session::serve(&replica, id, job, &jobs));
        if self.pool.threads.run(&tenant, session).is_err() {
            self.remove_session(id);
        }
    }

    /// The number of calls that wait for the writer lock.
    pub(super) fn queued_writers(&self) -> usize {
        self.input.lock().waiters.len()
    }

    /// Whether a call is about to fail for lack of the writer lock.
    pub(super) fn has_expiring_writer(&self) -> bool {
        let (now, input) = (Instant::now(), self.input.lock());
        (input.waiters.iter()).any(|(.., expiry)| expiry.is_some_and(|at| at <= now))
    }

    pub(super) fn withdraw(&self, id: u64) -> bool {
        let mut input = self.input.lock();
        let at = input.waiters.binary_search_by_key(&id, |waiter| waiter.0);
        let waiter = at.ok().and_then(|at| input.waiters.remove(at));
        drop(input);
        waiter.is_some()
    }

    fn try_lock(self: &Arc<Self>, input: &mut Input) -> Option<WriterLock> {
        let is_free = !input.is_locked && !input.is_closed;
        input.is_locked |= is_free;
        is_free.then(|| WriterLock(self.clone()))
    }

    fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Waits for the writer lock for up to `patience`, while `is_wanted`.
    pub(super) fn lock(
        self: &Arc<Self>,
        patience: Duration,
        is_wanted: impl Fn() -> bool,
    ) -> Option<WriterLock> {
        let mut input = self.input.lock();
        if !input.is_locked || input.is_closed {
            return self.try_lock(&mut input);
        }
        let (id, (sender, granted)) = (self.new_id(), mpsc::sync_channel(1));
        let expiry = expiry(patience.min(CALL_TIMEOUT));
        input
            .waiters
            .push_back((id, Waiter::Session(sender), expiry));
        drop(input);
        let began = Instant::now();
        while let Some(left) = patience
            .checked_sub(began.elapsed())
            .filter(|_| is_wanted())
        {
            match granted.recv_timeout(left.min(CALLER_CHECK)) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                ended => return ended.ok(),
            }
        }
        self.withdraw(id);
        granted.try_recv().ok()
    }

    /// Offers a session to other connections.
    pub(super) fn make_idle(&self, id: u64) {
        let mut input = self.input.lock();
        if input.sessions.contains_key(&id) {
            input.idle.push(id);
        }
    }

    /// Removes a session that has waited for long, unless a job for it has just arrived.
    pub(super) fn expire_session(&self, id: u64, jobs: &Receiver<Job>) -> Option<Job> {
        let input = self.input.lock();
        let job = jobs.try_recv().ok();
        if job.is_none() {
            Self::remove(input, id);
        }
        job
    }

    pub(super) fn remove_session(&self, id: u64) {
        Self::remove(self.input.lock(), id);
    }

    fn remove(mut input: MutexGuard<'_, Input>, id: u64) {
        input.idle.retain(|idle| *idle != id);
        let session = input.sessions.remove(&id);
        drop(input);
        drop(session);
    }
}
