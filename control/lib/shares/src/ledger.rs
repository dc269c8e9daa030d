//! What each tenant holds, and whether it may have more.

use crate::Tenant;
use ahash::AHashMap;
use std::hash::Hash;
use std::sync::Arc;

/// Multiples of the free units that a tenant may hold. The difference is left to the namespace's other applications.
const APPLICATION_MULTIPLE: usize = 3;
const NAMESPACE_MULTIPLE: usize = 7;

/// The use of one resource, in any unit. It stores only tenants that hold something.
#[derive(Debug)]
pub struct Ledger {
    capacity: usize,
    reserve: usize,
    used: usize,
    namespaces: AHashMap<Arc<str>, usize>,
    applications: AHashMap<Tenant, usize>,
}

impl Ledger {
    /// `capacity` units, of which only [`Tenant::CLUSTER`] gets the last `reserve`.
    pub fn new(capacity: usize, reserve: usize) -> Self {
        Self {
            capacity,
            reserve,
            used: 0,
            namespaces: AHashMap::new(),
            applications: AHashMap::new(),
        }
    }

    /// The units that no tenant holds.
    pub fn free(&self) -> usize {
        self.capacity.saturating_sub(self.used)
    }

    /// The units of the tenant's namespace and of its application. Serve the lowest first, and reclaim from the highest.
    pub fn held(&self, tenant: &Tenant) -> (usize, usize) {
        let namespace = tenant.namespace.as_ref();
        let namespace = namespace.and_then(|name| self.namespaces.get(name));
        let application = self.applications.get(tenant);
        (*namespace.unwrap_or(&0), *application.unwrap_or(&0))
    }

    /// Whether `units` more are within the tenant's share.
    pub fn admits(&self, tenant: &Tenant, units: usize) -> bool {
        if tenant.namespace.is_none() || units == 0 {
            return units <= self.free();
        }
        let Some(left) = self.free().saturating_sub(self.reserve).checked_sub(units) else {
            return false;
        };
        let within = |held, multiple| held == 0 || held + units <= left.saturating_mul(multiple);
        let (namespace, application) = self.held(tenant);
        within(namespace, NAMESPACE_MULTIPLE) && within(application, APPLICATION_MULTIPLE)
    }

    /// Records `units` if they are within the tenant's share.
    #[must_use]
    pub fn try_add(&mut self, tenant: &Tenant, units: usize) -> bool {
        let admitted = self.admits(tenant, units);
        if admitted {
            self.add(tenant, units);
        }
        admitted
    }

    /// Records `units` even beyond the share or the capacity, for use that has already happened.
    pub fn add(&mut self, tenant: &Tenant, units: usize) {
        self.used += units;
        if let Some(namespace) = &tenant.namespace {
            increase(&mut self.namespaces, namespace, units);
        }
        if tenant.application.is_some() {
            increase(&mut self.applications, tenant, units);
        }
    }

    /// Returns `units` that were recorded for `tenant`.
    pub fn remove(&mut self, tenant: &Tenant, units: usize) {
        self.used = self.used.saturating_sub(units);
        if let Some(namespace) = &tenant.namespace {
            decrease(&mut self.namespaces, namespace, units);
        }
        decrease(&mut self.applications, tenant, units);
    }

    /// The most that `tenant` can get at once.
    pub(crate) fn grant_max(&self, tenant: &Tenant) -> usize {
        match tenant.namespace {
            Some(_) => self.capacity.saturating_sub(self.reserve),
            None => self.capacity,
        }
    }
}

fn increase<K: Hash + Eq + Clone>(counts: &mut AHashMap<K, usize>, key: &K, units: usize) {
    if let Some(count) = counts.get_mut(key) {
        *count += units;
    } else if units > 0 {
        counts.insert(key.clone(), units);
    }
}

fn decrease<K: Hash + Eq>(counts: &mut AHashMap<K, usize>, key: &K, units: usize) {
    match counts.get_mut(key) {
        Some(count) if *count > units => *count -= units,
        Some(_) => drop(counts.remove(key)),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;

    fn fill(ledger: &mut Ledger, tenant: &Tenant) -> usize {
        std::iter::from_fn(|| ledger.try_add(tenant, 1).then_some(())).count()
    }

    #[test]
    fn each_tenant_leaves_a_part_for_the_next() {
        let mut ledger = Ledger::new(1_030, 6);
        assert_eq!(fill(&mut ledger, &Tenant::application("a", "one")), 768);
        assert_eq!(fill(&mut ledger, &Tenant::application("a", "two")), 128);
        assert_eq!(fill(&mut ledger, &Tenant::application("a", "three")), 0);
        assert_eq!(fill(&mut ledger, &Tenant::namespace("b")), 112);
        for name in ["c", "d", "e", "f"] {
            fill(&mut ledger, &Tenant::namespace(name));
        }
        assert_eq!(fill(&mut ledger, &Tenant::CLUSTER), 6);
    }

    #[test]
    fn one_namespace_never_takes_the_last_unit_and_leaves_no_entry() {
        for seed in 0..100 {
            let mut rng = StdRng::seed_from_u64(seed);
            let capacity = rng.random_range(4..100);
            let (mut ledger, mut held) = (Ledger::new(capacity, 0), Vec::new());
            for _ in 0..200 {
                let tenant = Tenant::application("greedy", rng.random_range(0..20).to_string());
                let units = rng.random_range(0..4);
                if ledger.try_add(&tenant, units) {
                    held.push((tenant, units));
                } else {
                    let (tenant, units) = held.swap_remove(rng.random_range(0..held.len()));
                    ledger.remove(&tenant, units);
                }
                assert!(ledger.admits(&Tenant::namespace("quiet"), 1), "seed {seed}");
            }
            for (tenant, units) in held {
                ledger.remove(&tenant, units);
            }
            assert_eq!(ledger.free(), capacity);
            assert!(ledger.namespaces.is_empty() && ledger.applications.is_empty());
        }
    }
}
