//! The memory limit: of one sandbox, of a container, and of the node.

use crate::admission::{Stalled, Ticket};
use crate::pool::holds_much;
use async_trait::async_trait;
use euston_shares::{Ledger, Tenant};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use wasmtime::ResourceLimiterAsync;

/// Core instances in one sandbox. A component from Rust has 3, Go's 5, and Python's, which links
/// its shared libraries at run time, several dozen.
const INSTANCES_MAX: usize = 256;
/// Linear memories in one sandbox; composed components have one for each part.
pub(crate) const MEMORIES_MAX: usize = 32;
/// Tables in one sandbox.
const TABLES_MAX: usize = 256;
/// Elements of one table. A Go program has one for each function. Beyond it, `table.grow` returns -1.
pub(crate) const TABLE_ELEMENTS_MAX: usize = 500_000;

/// The address space of a 32-bit guest.
const ADDRESS_SPACE: u64 = 1 << 32;

/// The bounds of [`Limits::call_bytes_max`]. The upper one is wasmtime's default, which Spin keeps.
const CALL_BYTES_AT_LEAST: u64 = 16 << 20;
const CALL_BYTES_AT_MOST: u64 = 128 << 20;

/// The memory usage and limit of a container or of the whole node.
#[derive(Debug)]
pub(crate) struct MemoryAccount {
    used: AtomicU64,
    /// The peak since [`MemoryAccount::mark`].
    high: AtomicU64,
    limit: AtomicU64,
    /// A container's namespace, and the shares of the node's memory.
    share: Option<(Tenant, Arc<Mutex<Ledger>>)>,
}

impl MemoryAccount {
    pub(crate) fn new(limit: Option<u64>) -> Self {
        Self {
            used: AtomicU64::new(0),
            high: AtomicU64::new(0),
            limit: AtomicU64::new(limit.unwrap_or(u64::MAX)),
            share: None,
        }
    }

    /// Also limits a container by the share of its namespace.
    pub(crate) fn within(mut self, shares: &Arc<Mutex<Ledger>>, namespace: &Tenant) -> Self {
        self.share = Some((namespace.clone(), Arc::clone(shares)));
        self
    }

    /// Whether this container must not keep idle sandboxes, because its namespace holds much of a node that is filling.
    pub(crate) fn crowds(&self, node: &Self) -> bool {
        node.is_filling()
            && self.share.as_ref().is_none_or(|(tenant, shares)| {
                let shares = shares.lock();
                holds_much(shares.held(tenant).0, shares.free())
            })
    }

    /// Changes the limit, or fails with the usage if that is higher. A concurrent growth may leave
    /// usage slightly above a lowered limit; nothing grows after that.
    pub(crate) fn resize(&self, limit: Option<u64>) -> Result<(), u64> {
        let limit = limit.unwrap_or(u64::MAX);
        let used = self.used();
        if used > limit {
            return Err(used);
        }
        self.limit.store(limit, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The peak usage since the last mark.
    pub(crate) fn high(&self) -> u64 {
        self.high.load(Ordering::Relaxed)
    }

    /// Resets the peak and returns its previous value.
    pub(crate) fn mark(&self) -> u64 {
        let high = self.high.swap(0, Ordering::Relaxed);
        self.high.fetch_max(self.used(), Ordering::Relaxed);
        high
    }

    pub(crate) fn left(&self) -> u64 {
        self.limit().saturating_sub(self.used())
    }

    /// Whether more than half is used.
    pub(crate) fn is_filling(&self) -> bool {
        self.used() > self.limit() / 2
    }

    /// Takes `bytes`, or nothing if they would not fit.
    fn take(&self, bytes: u64) -> bool {
        let limit = self.limit();
        let taken = self
            .used
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
                used.checked_add(bytes).filter(|sum| *sum <= limit)
            });
        match taken {
            Ok(before) => {
                self.high.fetch_max(before + bytes, Ordering::Relaxed);
                true
            }
            Err(_) => false,
        }
    }

    fn give_back(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The two accounts that a container's memory is charged to.
#[derive(Debug, Clone)]
pub(crate) struct MemoryAccounts {
    pub(crate) container: Arc<MemoryAccount>,
    pub(crate) node: Arc<MemoryAccount>,
}

impl MemoryAccounts {
    pub(crate) fn reserve(&self, bytes: u64) -> Result<Reservation, OutOfMemory> {
        self.take(bytes)?;
        Ok(Reservation {
            accounts: self.clone(),
            bytes,
        })
    }

    /// Charges the node and the container's namespace, but not the container's own limit.
    pub(crate) fn reserve_overhead(&self, bytes: u64) -> Result<Reservation, OutOfMemory> {
        let container = Arc::new(MemoryAccount {
            share: self.container.share.clone(),
            ..MemoryAccount::new(None)
        });
        let node = Arc::clone(&self.node);
        Self { container, node }.reserve(bytes)
    }

    fn give_back(&self, bytes: u64) {
        self.container.give_back(bytes);
        self.node.give_back(bytes);
        if let Some((tenant, shares)) = &self.container.share {
            shares.lock().remove(tenant, bytes as usize);
        }
    }

    fn take(&self, bytes: u64) -> Result<(), OutOfMemory> {
        if !self.container.take(bytes) {
            return Err(OutOfMemory(format!(
                "out of memory: the guest holds {} and requested {} more, its limit is {}",
                mib(self.container.used()),
                mib(bytes),
                mib(self.container.limit()),
            )));
        }
        if !self.node.take(bytes) {
            self.container.give_back(bytes);
            return Err(OutOfMemory(format!(
                "out of memory: all guests of this node hold {} of {}, and this one requested {} more",
                mib(self.node.used()),
                mib(self.node.limit()),
                mib(bytes),
            )));
        }
        if let Some((tenant, shares)) = &self.container.share
            && !shares.lock().try_add(tenant, bytes as usize)
        {
            self.container.give_back(bytes);
            self.node.give_back(bytes);
            return Err(OutOfMemory(format!(
                "out of memory: all guests of this node hold {} of {}, and {} more would exceed the share of this namespace",
                mib(self.node.used()),
                mib(self.node.limit()),
                mib(bytes),
            )));
        }
        Ok(())
    }
}

/// Host memory that is charged to a container until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    accounts: MemoryAccounts,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.accounts.give_back(self.bytes);
    }
}

/// A sandbox's memory at one moment, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) held: u64,
    /// The most that it may hold.
    pub(crate) limit: u64,
    /// The container's free memory, divided by its sandboxes.
    pub(crate) free_share: u64,
}

/// The limiter of one sandbox. Its memory is released on drop.
#[derive(Debug)]
pub(crate) struct Limits {
    accounts: MemoryAccounts,
    own_limit: u64,
    ticket: Option<Ticket>,
    contended: bool,
    held: u64,
    /// A growth was refused by WebAssembly's own rules (its declared maximum, 4 GiB): most guests
    /// abort upon that, and the abort is then an out-of-memory.
    refused: bool,
    /// The allocation that exceeded a limit. Kept because wasmtime's garbage collector replaces our
    /// error with its own.
    denied: Option<OutOfMemory>,
    /// Why it was terminated for exceeding a limit other than memory.
    ended: Option<String>,
}

/// The guest exceeded its memory limit, which terminates it, as with a cgroup. Returning the
/// failure to the guest would only make it trap with an unexplained `unreachable`.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub(crate) struct OutOfMemory(String);

impl Limits {
    pub(crate) fn new(container: Arc<MemoryAccount>, node: Arc<MemoryAccount>) -> Self {
        Self {
            accounts: MemoryAccounts { container, node },
            own_limit: u64::MAX,
            ticket: None,
            contended: false,
            held: 0,
            refused: false,
            denied: None,
            ended: None,
        }
    }

    /// Whether a growth was refused on the way to a trap.
    pub(crate) fn refused(&self) -> bool {
        self.refused
    }

    /// The limit that the guest exceeded, if any. It is the real cause of any later failure.
    pub(crate) fn denied(&self) -> Option<&OutOfMemory> {
        self.denied.as_ref()
    }

    /// Records why the guest is about to be terminated.
    pub(crate) fn end(&mut self, why: String) {
        self.ended.get_or_insert(why);
    }

    /// The reason passed to [`Limits::end`], if any.
    pub(crate) fn ended(&self) -> Option<&str> {
        self.ended.as_deref()
    }

    /// The same with a limit for this sandbox alone.
    pub(crate) fn at_most(mut self, bytes: Option<u64>) -> Self {
        self.own_limit = bytes.unwrap_or(u64::MAX);
        self
    }

    /// Lets a request's sandbox wait for memory that other requests hold.
    pub(crate) fn admit(&mut self, ticket: Option<Ticket>) {
        self.ticket = ticket;
    }

    /// Whether it ran out of memory only because of concurrent requests.
    pub(crate) fn contended(&self) -> bool {
        self.contended
    }

    pub(crate) fn memory(&self) -> Memory {
        let container = &self.accounts.container;
        let instances = self.ticket.as_ref().map_or(1, Ticket::running);
        Memory {
            held: self.held,
            limit: self.own_limit.min(container.limit()).min(ADDRESS_SPACE),
            free_share: container.left() / instances.max(1),
        }
    }

    /// What a new sandbox can get at most, beside the container's other ones.
    pub(crate) fn available_bytes(&self) -> u64 {
        let MemoryAccounts { container, node } = &self.accounts;
        self.memory().limit.min(container.left()).min(node.limit())
    }

    /// Bytes that the guest may pass to the host in one call: half of its memory limit, since the host makes a copy. They
    /// are measured on the host, because the strings of a list may all point to the same guest memory.
    pub(crate) fn call_bytes_max(&self) -> u64 {
        let limit = self.own_limit.min(self.accounts.container.limit());
        (limit / 2).clamp(CALL_BYTES_AT_LEAST, CALL_BYTES_AT_MOST)
    }

    /// Whether the sandbox's memory is exhausted, or is needed elsewhere.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.refused
            || self.denied.is_some()
            || self.accounts.container.crowds(&self.accounts.node)
            || self.ticket.as_ref().is_some_and(Ticket::blocks_others)
    }

    pub(crate) fn accounts(&self) -> MemoryAccounts {
        self.accounts.clone()
    }

    /// Charges memory that the host holds for the guest.
    pub(crate) fn reserve(&self, bytes: u64) -> Result<Reservation, OutOfMemory> {
        self.accounts.reserve(bytes)
    }

    /// Charges host memory that the sandbox holds until it ends, or nothing if that does not fit.
    pub(crate) fn try_charge(&mut self, bytes: u64) -> Result<(), OutOfMemory> {
        self.accounts.take(bytes).map(|()| self.held += bytes)
    }

    /// The same for memory that is in use already, so that a failure must end the guest.
    pub(crate) fn charge(&mut self, bytes: u64) -> Result<(), OutOfMemory> {
        self.try_charge(bytes)
            .inspect_err(|error| self.denied = Some(error.clone()))
    }

    async fn take(&mut self, bytes: u64) -> Result<(), OutOfMemory> {
        let total = self.held.saturating_add(bytes);
        if total > self.own_limit {
            let message = format!(
                "out of memory: the instance requested {} in total, its limit is {}",
                mib(total),
                mib(self.own_limit)
            );
            return Err(self.denied.insert(OutOfMemory(message)).clone());
        }
        let mut taken = self.accounts.take(bytes);
        if taken.is_err()
            && total <= self.accounts.container.limit()
            && let Some(ticket) = &self.ticket
        {
            match ticket.grow(|| self.accounts.take(bytes).is_ok()).await {
                Ok(()) => taken = Ok(()),
                Err(stalled) => self.contended = stalled == Stalled::Contended,
            }
        }
        match &taken {
            Ok(()) => self.held = total,
            Err(error) => self.denied = Some(error.clone()),
        }
        taken
    }
}

impl Drop for Limits {
    fn drop(&mut self) {
        self.accounts.give_back(self.held);
        // A request that exceeds the limit by itself says nothing about the next one.
        if let Some(ticket) = self.ticket.take()
            && (self.denied.is_none() || self.contended)
        {
            ticket.finish(self.held);
        }
    }
}

#[async_trait]
impl ResourceLimiterAsync for Limits {
    async fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum) {
            self.refused = true;
            return Ok(false);
        }
        self.take(desired.saturating_sub(current) as u64).await?;
        Ok(true)
    }

    fn memory_grow_failed(&mut self, _error: wasmtime::Error) -> wasmtime::Result<()> {
        // What `memory_growing` took stays taken: the guest is about to abort, and its end gives
        // everything back.
        self.refused = true;
        Ok(())
    }

    async fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if desired > maximum.unwrap_or(usize::MAX).min(TABLE_ELEMENTS_MAX) {
            return Ok(false);
        }
        let elements = desired.saturating_sub(current) as u64;
        self.take(elements * size_of::<usize>() as u64).await?;
        Ok(true)
    }

    fn instances(&self) -> usize {
        INSTANCES_MAX
    }

    fn tables(&self) -> usize {
        TABLES_MAX
    }

    fn memories(&self) -> usize {
        MEMORIES_MAX
    }
}

/// Formats a size in MiB if it is a whole number of them or at least 10, otherwise in KiB.
fn mib(bytes: u64) -> String {
    if bytes.is_multiple_of(1 << 20) {
        format!("{} MiB", bytes >> 20)
    } else if bytes >= 10 << 20 {
        format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
    } else {
        format!("{} KiB", bytes.div_ceil(1 << 10))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: usize = 65_536;

    #[tokio::test]
    async fn growth_stops_at_the_container_then_at_the_node() {
        for (name, container, node, pages, fits) in [
            ("no limit", None, None, 100, true),
            ("just fits", Some(10), None, 10, true),
            ("one page over", Some(10), None, 11, false),
            ("node full", Some(10), Some(5), 6, false),
        ] {
            let bytes = |pages: u64| pages * PAGE as u64;
            let container = Arc::new(MemoryAccount::new(container.map(bytes)));
            let node = Arc::new(MemoryAccount::new(node.map(bytes)));
            let mut limits = Limits::new(Arc::clone(&container), Arc::clone(&node));
            let grown = limits.memory_growing(0, pages * PAGE, None).await;
            assert_eq!(grown.is_ok(), fits, "{name}: {grown:?}");
            let held = if fits { bytes(pages as u64) } else { 0 };
            assert_eq!((container.used(), node.used()), (held, held), "{name}");
            drop(limits);
            assert_eq!((container.used(), node.used()), (0, 0), "{name}");
            assert!(container.high() >= held, "{name}");
        }
    }

    #[tokio::test]
    async fn sandboxes_of_a_container_share_its_limit() {
        let container = Arc::new(MemoryAccount::new(Some(10 * PAGE as u64)));
        let node = Arc::new(MemoryAccount::new(None));
        let mut one = Limits::new(Arc::clone(&container), Arc::clone(&node));
        let mut two = Limits::new(Arc::clone(&container), Arc::clone(&node));
        assert!(one.memory_growing(0, 6 * PAGE, None).await.is_ok());
        assert!(two.memory_growing(0, 5 * PAGE, None).await.is_err());
        drop(one);
        assert!(two.memory_growing(0, 5 * PAGE, None).await.is_ok());
    }

    #[test]
    fn the_containers_of_a_namespace_leave_memory_for_others() {
        let (node, shares) = (
            Arc::new(MemoryAccount::new(Some(800))),
            Arc::new(Mutex::new(Ledger::new(800, 0))),
        );
        let container = |namespace| MemoryAccounts {
            container: Arc::new(
                MemoryAccount::new(None).within(&shares, &Tenant::namespace(namespace)),
            ),
            node: Arc::clone(&node),
        };
        let flood: Vec<_> = std::iter::from_fn(|| container("greedy").reserve(10).ok()).collect();
        let quiet = container("quiet").reserve(10).unwrap();
        assert!(
            container("greedy").container.crowds(&node)
                && !container("quiet").container.crowds(&node)
        );
        drop((flood, quiet));
        assert_eq!((node.used(), shares.lock().free()), (0, 800));
    }

    #[test]
    fn a_limit_changes_while_memory_is_held() {
        let account = MemoryAccount::new(Some(10));
        assert!(account.take(8) && !account.take(4));
        assert_eq!(account.resize(Some(7)), Err(8), "it is held already");
        assert!(!account.take(4), "and the old limit stays");
        assert_eq!(account.resize(Some(12)), Ok(()));
        assert!(account.take(4) && !account.take(1));
        assert_eq!(account.resize(None), Ok(()));
        assert!(account.take(1 << 40));
    }

    #[tokio::test]
    async fn a_declared_maximum_is_refused_in_the_guest_only() {
        let account = || Arc::new(MemoryAccount::new(None));
        let mut limits = Limits::new(account(), account());
        let grown = limits.memory_growing(PAGE, 3 * PAGE, Some(2 * PAGE)).await;
        assert!(matches!(grown, Ok(false)), "{grown:?}");
        assert!(limits.refused());
    }
}
