//! A semaphore with shares.

use crate::{Ledger, Tenant};
use ahash::AHashMap;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Permits for a resource that tenants share. Clones refer to the same pool.
///
/// Each tenant waits in its own queue. Released units go to the tenant that holds least, and among equals to the oldest waiter.
#[derive(Debug, Clone)]
pub struct Pool(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    ledger: Ledger,
    /// Waiters by sequence number. No queue is empty.
    queues: AHashMap<Tenant, BTreeMap<u64, Waiter>>,
    sequence: u64,
}

#[derive(Debug)]
struct Waiter {
    units: usize,
    /// Dropping it wakes the waiter.
    _granted: oneshot::Sender<()>,
}

/// Units of a [`Pool`], which are released on drop.
#[must_use]
pub struct Permit {
    pool: Pool,
    tenant: Tenant,
    units: usize,
    /// Its sequence number, until its waiter has seen the grant.
    queued: Option<u64>,
}

impl Pool {
    /// A pool of `capacity` units.
    pub fn new(capacity: usize) -> Self {
        Self::with_reserve(capacity, 0)
    }

    /// A pool of `capacity` units, of which only [`Tenant::CLUSTER`] gets the last `reserve`.
    pub fn with_reserve(capacity: usize, reserve: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            ledger: Ledger::new(capacity, reserve),
            queues: AHashMap::new(),
            sequence: 0,
        })))
    }

    /// The units that no permit holds.
    pub fn free(&self) -> usize {
        self.0.lock().ledger.free()
    }

    /// See [`Ledger::held`].
    pub fn held(&self, tenant: &Tenant) -> (usize, usize) {
        self.0.lock().ledger.held(tenant)
    }

    /// The number of the tenant's waiters, for a caller that bounds it.
    pub fn waiting(&self, tenant: &Tenant) -> usize {
        self.0.lock().queues.get(tenant).map_or(0, BTreeMap::len)
    }

    /// Takes `units`, unless they exceed the tenant's share or it has waiters.
    pub fn try_acquire(&self, tenant: &Tenant, units: usize) -> Option<Permit> {
        let granted = self.0.lock().try_grant(tenant, units);
        granted.then(|| self.permit(tenant, units, None))
    }

    /// Waits for `units`, or for the whole pool if that is less. The caller sets the timeout; cancelling is safe.
    pub async fn acquire(&self, tenant: &Tenant, units: usize) -> Permit {
        let (mut permit, granted) = self.enqueue(tenant, units);
        if let Some(granted) = granted {
            let _ = granted.await;
            permit.queued = None;
        }
        permit
    }

    fn enqueue(&self, tenant: &Tenant, units: usize) -> (Permit, Option<oneshot::Receiver<()>>) {
        let mut state = self.0.lock();
        let units = units.min(state.ledger.grant_max(tenant).max(1));
        if state.try_grant(tenant, units) {
            return (self.permit(tenant, units, None), None);
        }
        state.sequence += 1;
        let (sequence, (sender, granted)) = (state.sequence, oneshot::channel());
        let waiter = Waiter {
            units,
            _granted: sender,
        };
        let queue = state.queues.entry(tenant.clone()).or_default();
        queue.insert(sequence, waiter);
        (self.permit(tenant, units, Some(sequence)), Some(granted))
    }

    fn permit(&self, tenant: &Tenant, units: usize, queued: Option<u64>) -> Permit {
        Permit {
            pool: self.clone(),
            tenant: tenant.clone(),
            units,
            queued,
        }
    }
}

impl State {
    fn try_grant(&mut self, tenant: &Tenant, units: usize) -> bool {
        !self.queues.contains_key(tenant) && self.ledger.try_add(tenant, units)
    }

    fn dequeue(&mut self, tenant: &Tenant, sequence: u64) -> Option<Waiter> {
        let queue = self.queues.get_mut(tenant)?;
        let waiter = queue.remove(&sequence);
        if queue.is_empty() {
            self.queues.remove(tenant);
        }
        waiter
    }

    fn grant_next(&mut self) -> Option<Waiter> {
        let admitted = self.queues.iter().filter_map(|(tenant, queue)| {
            let (sequence, first) = queue.first_key_value()?;
            (self.ledger.admits(tenant, first.units)).then_some((tenant, *sequence))
        });
        let (tenant, sequence) =
            admitted.min_by_key(|(tenant, sequence)| (self.ledger.held(tenant), *sequence))?;
        let tenant = tenant.clone();
        let waiter = self.dequeue(&tenant, sequence)?;
        self.ledger.add(&tenant, waiter.units);
        Some(waiter)
    }
}

impl Permit {
    /// The units that it holds.
    pub fn units(&self) -> usize {
        self.units
    }

    /// Takes `units` more if they are within the tenant's share.
    #[must_use]
    pub fn try_grow(&mut self, units: usize) -> bool {
        let granted = self.pool.0.lock().ledger.try_add(&self.tenant, units);
        if granted {
            self.units += units;
        }
        granted
    }

    /// Releases up to `units`.
    pub fn shrink(&mut self, units: usize) {
        let units = units.min(self.units);
        self.units -= units;
        let mut state = self.pool.0.lock();
        let queued = self.queued.take();
        let cancelled = queued.and_then(|sequence| state.dequeue(&self.tenant, sequence));
        if cancelled.is_none() {
            state.ledger.remove(&self.tenant, units);
        }
        let granted: Vec<Waiter> = std::iter::from_fn(|| state.grant_next()).collect();
        // A waker may drop a task that holds a permit, so the lock goes first.
        drop(state);
        drop(granted);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shrink(self.units);
    }
}

impl std::fmt::Debug for Permit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} units of {:?}", self.units, self.tenant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn released_units_go_to_the_tenant_that_holds_least() {
        let pool = Pool::new(8);
        let [greedy, quiet] = ["greedy", "quiet"].map(Tenant::namespace);
        let _held = pool.try_acquire(&greedy, 2).unwrap();
        let mut rest = pool.try_acquire(&Tenant::CLUSTER, 6).unwrap();
        let mut older = pool.acquire(&greedy, 2).boxed();
        let mut younger = pool.acquire(&quiet, 2).boxed();
        assert!((&mut older).now_or_never().is_none() && (&mut younger).now_or_never().is_none());
        rest.shrink(3);
        assert!((&mut older).now_or_never().is_none());
        drop(younger.now_or_never().unwrap());
        assert_eq!(older.now_or_never().unwrap().units(), 2);
    }

    #[test]
    fn a_waiter_that_is_cancelled_before_or_after_its_grant_holds_nothing() {
        let (pool, tenant) = (Pool::new(4), Tenant::namespace("a"));
        let all = pool.acquire(&tenant, 100).now_or_never().unwrap();
        let [mut before, mut after] = [1, 2].map(|units| pool.acquire(&tenant, units).boxed());
        assert!((&mut before).now_or_never().is_none() && (&mut after).now_or_never().is_none());
        drop(before);
        assert_eq!((pool.free(), pool.waiting(&tenant)), (0, 1));
        drop(all);
        assert_eq!(pool.free(), 2);
        drop(after);
        assert_eq!((pool.free(), pool.waiting(&tenant)), (4, 0));
    }
}
