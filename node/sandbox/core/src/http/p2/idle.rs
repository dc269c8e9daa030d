//! The idle instances of a component. The one that was used last is taken first, so that surplus ones expire.

use super::Instance;
use crate::container::Shared;
use crate::cpu::pool;
use crate::http::{IDLE, NEAR_CANDIDATES};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;

/// Both queues are bounded by the component's concurrency limit.
#[derive(Default)]
pub(crate) struct IdleInstances(Mutex<State>);

struct Idle {
    instance: Box<Instance>,
    since: Instant,
    /// The thread that ran it last.
    thread: usize,
}

#[derive(Default)]
struct State {
    /// Oldest first.
    idle: Vec<Idle>,
    /// Requests that wait for memory or a slot, and take a returned instance instead.
    waiting: VecDeque<oneshot::Sender<Box<Instance>>>,
    has_reaper: bool,
    closed: bool,
    /// A reused instance has responded.
    is_proven: bool,
}

impl IdleInstances {
    /// An idle instance, or a receiver for the next one that is returned.
    pub(super) fn take(&self) -> Result<Box<Instance>, oneshot::Receiver<Box<Instance>>> {
        let mut state = self.0.lock();
        if let Some(newest) = state.idle.len().checked_sub(1) {
            let here = pool::current_id();
            let mut recent = state.idle.iter().rev().take(NEAR_CANDIDATES);
            let older = recent.position(|idle| idle.thread == here).unwrap_or(0);
            return Ok(state.idle.remove(newest - older).instance);
        }
        if state.waiting.len() == state.waiting.capacity() {
            state.waiting.retain(|request| !request.is_closed());
        }
        let (sender, receiver) = oneshot::channel();
        state.waiting.push_back(sender);
        Err(receiver)
    }

    /// Records whether a reused instance responded. If none ever has, the guest does not support reuse, which then ends. Returns
    /// whether this call ended it.
    pub(super) fn disable_if_unsupported(&self, responded: bool) -> bool {
        let mut state = self.0.lock();
        state.is_proven |= responded;
        let disables = !state.is_proven && !state.closed;
        drop(state);
        if disables {
            self.close();
        }
        disables
    }

    /// Drops all idle instances, now and in future.
    pub(crate) fn close(&self) {
        let mut state = self.0.lock();
        state.closed = true;
        state.idle.clear();
    }
}

/// Keeps an instance for another request.
pub(super) fn put(shared: &Arc<Shared>, mut instance: Box<Instance>) {
    let mut state = shared.idle_instances.0.lock();
    if state.closed {
        return;
    }
    while let Some(request) = state.waiting.pop_front() {
        match request.send(instance) {
            Ok(()) => return,
            Err(returned) => instance = returned,
        }
    }
    state.idle.push(Idle {
        instance,
        since: Instant::now(),
        thread: pool::current_id(),
    });
    if !std::mem::replace(&mut state.has_reaper, true) {
        shared.host.spawn(reap(Arc::clone(shared)));
    }
}

/// Drops instances that have expired, or whose slots or memory are needed, until none is left.
async fn reap(shared: Arc<Shared>) {
    loop {
        let all = tokio::select! {
            () = tokio::time::sleep(IDLE / 2) => false,
            () = shared.kill.cancelled() => true,
            () = shared.host.pool.reclaimed(&shared.cpu.tenant) => true,
            () = shared.admission.pressure.notified() => true,
        };
        let mut state = shared.idle_instances.0.lock();
        let is_expired = |idle: &Idle| all || idle.since.elapsed() >= IDLE;
        let count = state.idle.partition_point(is_expired);
        let expired: Vec<_> = state.idle.drain(..count).collect();
        let is_done = state.idle.is_empty();
        state.has_reaper = !is_done;
        // Resetting their memory takes too long to hold the lock.
        drop(state);
        drop(expired);
        if is_done {
            return;
        }
    }
}
