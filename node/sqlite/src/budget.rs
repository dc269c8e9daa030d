//! The limits of calls that come from no pod of this node.

use euston_databases::{Limits, Reservation};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The memory of one call or session.
const SESSION_BYTES_MAX: u64 = 256 << 20;
/// The memory of all of them.
const NODE_BYTES_MAX: u64 = 512 << 20;

/// Bytes in use.
pub(crate) type Account = Arc<AtomicU64>;

/// The limits of one call or session.
pub(crate) struct Budget {
    node: Account,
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
    pub(crate) fn new(node: &Account) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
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
        let node = Reserved::new(&self.node, bytes, NODE_BYTES_MAX)
            .ok_or("the database's owner has no memory left for calls from other nodes")?;
        Ok(Box::new((own, node)))
    }

    fn charge_cpu(&self, used: Duration) {
        let micros = used.as_micros() as u64;
        self.cpu_micros.fetch_add(micros, Ordering::Relaxed);
    }

    fn pause(&self) -> Option<Duration> {
        None
    }
}
