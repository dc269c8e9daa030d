//! The sessions that read without the writer lock. SQLite starts the WAL again only when no reader uses it, so readers that
//! overlap would make it grow without end.

use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long new readers wait for the current ones. They do not wait for one that is already older.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// At the WAL's limit, a reader is interrupted at this age. Writers wait meanwhile, so it is below their timeout.
const READER_AGE_MAX: Duration = Duration::from_secs(5);
/// How long an interrupted reader may take to end.
const EVICTION_WAIT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Readers {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// With the time at which each began, oldest first.
    active: Vec<(Session, Instant)>,
    paused_until: Option<Instant>,
}

#[derive(Clone)]
pub(super) struct Session {
    pub(super) id: u64,
    /// Once it is set, the session must stop its statement and close.
    pub(super) is_evicted: Arc<AtomicBool>,
}

/// Held while a session may have a snapshot.
pub(super) struct Reader<'a>(&'a Readers, u64);

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.active.retain(|(session, _)| session.id != self.1);
        self.0.changed.notify_all();
    }
}

impl State {
    fn pause(&self) -> Option<Instant> {
        self.paused_until.filter(|until| Instant::now() < *until)
    }
}

impl Readers {
    /// Waits during a pause. `None` if that only lacks its checkpoint, which the caller should then run.
    pub(super) fn enter(&self, session: &Session) -> Option<Reader<'_>> {
        let mut state = self.state.lock();
        while let Some(until) = state.pause() {
            if state.active.is_empty() {
                return None;
            }
            self.changed.wait_until(&mut state, until);
        }
        state.active.push((session.clone(), Instant::now()));
        Some(Reader(self, session.id))
    }

    /// For a session that may have a snapshot already.
    pub(super) fn enter_now(&self, session: &Session) -> Reader<'_> {
        let mut state = self.state.lock();
        state.active.push((session.clone(), Instant::now()));
        Reader(self, session.id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().active.is_empty()
    }

    /// Whether the readers that caused a pause have ended.
    pub(super) fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.paused_until.is_some() && state.active.is_empty()
    }

    /// Makes new readers wait if the current ones are likely to end soon, and otherwise ends a pause.
    pub(super) fn pause(&self) {
        let mut state = self.state.lock();
        let oldest = state.active.first().map(|(_, since)| since.elapsed());
        let until = state.pause().unwrap_or_else(|| Instant::now() + PAUSE_MAX);
        state.paused_until = oldest.is_some_and(|age| age < PAUSE_MAX).then_some(until);
        self.changed.notify_all();
    }

    pub(super) fn resume(&self) {
        self.state.lock().paused_until = None;
        self.changed.notify_all();
    }

    /// Makes new readers wait, and ends the current ones. `close` ends a session that waits for its next call.
    pub(super) fn evict(&self, close: impl Fn(u64)) {
        let mut state = self.state.lock();
        state.paused_until = Some(Instant::now() + READER_AGE_MAX + EVICTION_WAIT * 2);
        while let Some(until) = state
            .active
            .last()
            .map(|(_, since)| *since + READER_AGE_MAX)
            && Instant::now() < until
        {
            self.changed.wait_until(&mut state, until);
        }
        for (session, _) in &state.active {
            session.is_evicted.store(true, Ordering::SeqCst);
            close(session.id);
        }
        let has_readers = |state: &mut State| !state.active.is_empty();
        self.changed
            .wait_while_for(&mut state, has_readers, EVICTION_WAIT);
    }
}
