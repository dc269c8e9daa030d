//! A queue for each namespace. They are served in turn.

use std::collections::VecDeque;

use ahash::AHashMap;
use euston_shares::Tenant;

pub(super) struct Turns<T> {
    queues: AHashMap<Tenant, VecDeque<T>>,
    order: VecDeque<Tenant>,
}

impl<T> Turns<T> {
    pub(super) fn new() -> Self {
        Self {
            queues: AHashMap::new(),
            order: VecDeque::new(),
        }
    }

    /// The number of namespaces with a queue.
    pub(super) fn tenants(&self) -> usize {
        self.order.len()
    }

    pub(super) fn count(&self, tenant: &Tenant) -> usize {
        self.queues.get(tenant).map_or(0, VecDeque::len)
    }

    pub(super) fn queue(&mut self, tenant: &Tenant) -> &mut VecDeque<T> {
        self.queues.entry(tenant.clone()).or_insert_with(|| {
            self.order.push_back(tenant.clone());
            VecDeque::new()
        })
    }

    /// Removes the next queue. Return it with [`Turns::end`] before any other call.
    pub(super) fn begin(&mut self) -> Option<(Tenant, VecDeque<T>)> {
        self.queues.remove_entry(&self.order.pop_front()?)
    }

    /// A queue that has not been served stays the first.
    pub(super) fn end(&mut self, tenant: Tenant, rest: VecDeque<T>, was_served: bool) {
        if !rest.is_empty() {
            self.queues.insert(tenant.clone(), rest);
            match was_served {
                true => self.order.push_back(tenant),
                false => self.order.push_front(tenant),
            }
        }
    }

    pub(super) fn into_items(self) -> impl Iterator<Item = T> {
        self.queues.into_values().flatten()
    }
}
