//! Keeps the memory of unused slots within a budget.
//!
//! With the kernel's page scan, wasmtime resets the pages that a guest wrote and keeps them for the slot's next guest. It bounds them
//! only for each reset, and does not count those beyond the end of the next guest's memory. So this module also watches the process's
//! resident memory, and empties the unused slots when either figure exceeds the budget.
//!
//! wasmtime has no call for that. These behaviours of its pools serve instead, and a test checks their effect:
//!
//! - Each thread allocates from one shard of a pool, and new threads get consecutive shards.
//! - A new module gets a slot that was never used while few used ones are free, and otherwise the least recently used one.
//! - A slot whose allocation the limiter denied is remapped when its module is dropped.
//! - A table's reset covers its whole size, and releases what exceeds the kept size.

use crate::SandboxError;
use crate::engine::{SHARDS_MAX, WARM_SLOTS, scans_pages};
use crate::limits::{MemoryAccount, TABLE_ELEMENTS_MAX};
use crate::plan::PoolPlan;
use euston_platform::process::Usage;
use futures::executor::block_on;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use wasmtime::{Engine, EngineWeak, Instance, Module, Store, StoreLimitsBuilder};

/// Idle and stopped sandboxes are dropped while no guest runs, so the budget is also checked this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two trims, which cost CPU time and empty other containers' slots too.
const TRIM_PAUSE: Duration = Duration::from_secs(1);
/// `(module (memory 1))`
const ONE_MEMORY: &[u8] = b"\0asm\x01\0\0\0\x05\x03\x01\0\x01";
/// `(module (table 500000 funcref))`
const LARGEST_TABLE: &[u8] = b"\0asm\x01\0\0\0\x04\x06\x01\x70\0\xa0\xc2\x1e";
const _: () = assert!(TABLE_ELEMENTS_MAX == 500_000);

/// The handle of the thread that trims. The thread ends when this is dropped.
pub(crate) struct Trimmer(SyncSender<()>);

impl Trimmer {
    /// `None` without the page scan, where the plan bounds what all slots keep.
    pub(crate) fn start(
        engine: &Engine,
        plan: &PoolPlan,
        guests: &Arc<MemoryAccount>,
    ) -> Result<Option<Self>, SandboxError> {
        if !scans_pages(engine) {
            return Ok(None);
        }
        // Requests for a check that arrive during one are merged.
        let (sender, requests) = sync_channel(1);
        let (engine, plan, guests) = (engine.weak(), plan.clone(), Arc::clone(guests));
        std::thread::Builder::new()
            .name("wasm-trim".to_owned())
            .spawn(move || run(&requests, &engine, &plan, &guests))
            .map_err(|source| SandboxError::Threads { source })?;
        Ok(Some(Self(sender)))
    }

    /// Has the budget checked, without waiting for it.
    pub(crate) fn check(&self) {
        let _ = self.0.try_send(());
    }
}

fn run(requests: &Receiver<()>, engine: &EngineWeak, plan: &PoolPlan, guests: &MemoryAccount) {
    let uncharged = || Usage::read().resident_bytes.saturating_sub(guests.used());
    let mut watch = Watch {
        budget: plan.kept_budget_bytes(),
        lowest: uncharged(),
    };
    while requests.recv_timeout(CHECK_INTERVAL) != Err(RecvTimeoutError::Disconnected) {
        let Some(engine) = engine.upgrade() else {
            return;
        };
        let pools = engine.pooling_allocator_metrics();
        let counted = pools.map_or(0, |pools| pools.unused_memory_bytes_resident() as u64);
        if watch.is_exceeded(counted, uncharged()) {
            if let Err(error) = trim(&engine, plan) {
                tracing::warn!(%error, "cannot release the memory of unused sandboxes");
            }
            watch.lowest = uncharged();
            std::thread::sleep(TRIM_PAUSE);
        }
    }
}

/// Decides when to trim.
struct Watch {
    budget: u64,
    /// The least resident memory that was charged to no guest, since the last trim.
    lowest: u64,
}

impl Watch {
    /// `counted` is the kept memory that wasmtime knows of.
    fn is_exceeded(&mut self, counted: u64, uncharged: u64) -> bool {
        self.lowest = self.lowest.min(uncharged);
        counted.max(uncharged - self.lowest) > self.budget
    }
}

/// Releases the memory of all slots that stay unused meanwhile.
fn trim(engine: &Engine, plan: &PoolPlan) -> wasmtime::Result<()> {
    let Some(pools) = engine.pooling_allocator_metrics() else {
        return Ok(());
    };
    let shards = u32::try_from(plan.workers).map_or(SHARDS_MAX, |cpus| cpus.min(SHARDS_MAX));
    let memories =
        (pools.unused_warm_memories() + WARM_SLOTS).min(plan.slots / shards + SHARDS_MAX);
    let tables = pools.unused_warm_tables();
    let threads = rayon::ThreadPoolBuilder::new()
        .num_threads(shards as usize)
        .thread_name(|_| "wasm-trim".to_owned())
        .build()?;
    let trim_shard = |_: rayon::BroadcastContext<'_>| {
        for _ in 0..memories {
            let module = Module::from_binary(engine, ONE_MEMORY)?;
            let mut store = Store::new(engine, StoreLimitsBuilder::new().memory_size(0).build());
            store.limiter(|limits| limits);
            // The denial is the purpose.
            let _ = block_on(Instance::new_async(&mut store, &module, &[]));
        }
        let module = Module::from_binary(engine, LARGEST_TABLE)?;
        for _ in 0..tables {
            let mut store = Store::new(engine, ());
            block_on(Instance::new_async(&mut store, &module, &[]))?;
        }
        Ok(())
    };
    threads.broadcast(trim_shard).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{self, tests::plan};

    const MIB: u64 = 1 << 20;

    /// Writes 8 MiB at the end of a memory of `mib`.
    fn dirty(engine: &Engine, mib: u64) -> Module {
        let (pages, start, bytes) = (mib * 16, (mib - 8) * MIB, 8 * MIB);
        let text = format!(
            "(module (memory 1) (table 9000 funcref) (start 0) (func
                (drop (memory.grow (i32.const {pages})))
                (memory.fill (i32.const {start}) (i32.const 1) (i32.const {bytes}))))"
        );
        Module::new(engine, wat::parse_str(text).unwrap()).unwrap()
    }

    fn instantiate(module: &Module) -> Store<()> {
        let mut store = Store::new(module.engine(), ());
        store.set_epoch_deadline(u64::MAX / 2);
        block_on(Instance::new_async(&mut store, module, &[])).unwrap();
        store
    }

    #[test]
    fn unused_slots_are_emptied() {
        let (engine, plan) = engine::build(plan()).unwrap();
        let trimmer = Trimmer::start(&engine, &plan, &Arc::new(MemoryAccount::new(None))).unwrap();
        let pools = engine.pooling_allocator_metrics().unwrap();
        let resident = || Usage::read().resident_bytes;
        let module = dirty(&engine, 16);
        let stores: Vec<_> = (0..40).map(|_| instantiate(&module)).collect();
        let peak = resident();
        drop(stores);
        let is_within_budget = || {
            trimmer.iter().for_each(Trimmer::check);
            std::thread::sleep(Duration::from_millis(20));
            pools.unused_memory_bytes_resident() as u64 <= plan.kept_budget_bytes()
                && resident() <= peak.saturating_sub(150 * MIB)
        };
        assert!((0..3000).any(|_| is_within_budget()), "{plan}");
        instantiate(&module);
    }

    #[test]
    fn counted_and_uncounted_memory_both_exceed_the_budget() {
        let mut watch = Watch {
            budget: 100,
            lowest: 500,
        };
        assert!(!watch.is_exceeded(100, 600));
        assert!(watch.is_exceeded(101, 500));
        assert!(watch.is_exceeded(0, 601));
        // Memory that the process has released leaves no extra room.
        assert!(!watch.is_exceeded(0, 200));
        assert!(watch.is_exceeded(0, 301));
    }
}
