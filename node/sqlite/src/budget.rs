//! The limits of calls that come from no pod of this node.

use euston_data::Name;
use euston_databases::{Limits, Reservation};
use euston_shares::{Pool, Tenant};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The memory of one call or session.
const SESSION_BYTES_MAX: u64 = 256 << 20;
/// The memory of all of them.
pub(crate) const NODE_BYTES_MAX: usize = 512 << 20;

/// Bytes in use.
type Account = Arc<AtomicU64>;

/// The limits of one call or session.
pub(crate) struct Budget {
    node: Pool,
    tenant: Tenant,
    own: Account,
    cpu_micros: AtomicU64,
}

struct Reserved(Account, u64);

impl Reserved {
    fn new(account: &Account, bytes: u64, bytes_max: u64) -> Option<Self> {
        let total = account.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reserved = Self(account.clone(), bytes);
        (total <= bytes_max).then_some(reserved)
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Budget {
    pub(crate) fn new(node: &Pool, name: &Name) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            tenant: Tenant::application(name.namespace(), name.name()),
            own: Account::default(),
            cpu_micros: AtomicU64::new(0),
        })
    }

    /// The CPU time since the last call, for the caller's node to charge.
    pub(crate) fn take_cpu_micros(&self) -> u64 {
        self.cpu_micros.swap(0, Ordering::Relaxed)
    }
}

impl Limits for Budget {
    fn reserve(&self, bytes: u64) -> Result<Reservation, String> {
        let own = Reserved::new(&self.own, bytes, SESSION_BYTES_MAX).ok_or_else(|| {
            let max = SESSION_BYTES_MAX >> 20;
            format!("the call needs more than {max} MiB on the database's owner")
        })?;
        let node = self
            .node
            .try_acquire(&self.tenant, bytes as usize)
            .ok_or("the database's owner has no memory left for its calls from other nodes")?;
        Ok(Box::new((own, node)))
    }

    fn tenant(&self) -> Tenant {
        self.tenant.clone()
    }

    fn charge_cpu(&self, used: Duration) {
        let micros = used.as_micros() as u64;
        self.cpu_micros.fetch_add(micros, Ordering::Relaxed);
    }

    fn pause(&self) -> Option<Duration> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sessions_of_a_namespace_leave_memory_to_others() {
        let node = Pool::new(NODE_BYTES_MAX);
        let reserve = |namespace, number: u32| {
            let name = Name::new(namespace, &format!("d{number}")).unwrap();
            Budget::new(&node, &name).reserve(1 << 20).ok()
        };
        let held: Vec<_> = (0..1000)
            .filter_map(|number| reserve("greedy", number))
            .collect();
        assert!(held.len() > 256 && reserve("quiet", 0).is_some());
    }
}
