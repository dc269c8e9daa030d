//! The wasmtime engine: one per process, sized for the machine. Two more serve [development](crate::image::baseline) and
//! [large stacks](crate::image::large_stack).

use crate::SandboxError;
use crate::error::wasmtime_chain;
use crate::limits::{MEMORIES_MAX, TABLE_ELEMENTS_MAX};
use crate::plan::PoolPlan;
use cranelift_codegen::isa::OwnedTargetIsa;
use cranelift_codegen::settings::{self, Flags};
use std::num::NonZeroUsize;
use wasmtime::{
    Config, Enabled, Engine, InstanceAllocationStrategy, PoolingAllocationConfig, Strategy,
};

/// Frames of a trap's backtrace that are kept: enough to get from a language's panic machinery
/// down to the function that called it.
const BACKTRACE_FRAMES: NonZeroUsize = NonZeroUsize::MIN.saturating_add(31);
/// Stack that guest code may use. This is wasmtime's default, set explicitly because it is one of
/// Euston's limits.
const GUEST_STACK_BYTES: usize = 512 << 10;
/// Stack of a sandbox with the host functions it calls. Pages that are not touched cost nothing.
const STACK_BYTES: usize = 2 << 20;
/// The guest's part of a [large stack](crate::image::large_stack): Linux's default for a main thread.
pub(crate) const LARGE_STACK_BYTES: usize = 8 << 20;
/// Tables for each slot: guests from Rust and C have one, composed components several.
const TABLES_PER_SLOT: u32 = 2;
/// Core instances for each slot; only a counter, their memory comes from the heap.
const CORE_INSTANCES_PER_SLOT: u32 = 16;
/// wasmtime's metadata of an instance: 32 bytes for each function that a table can hold, and its default of 1 MiB for
/// the rest. Only a bound; nothing is reserved.
const INSTANCE_BYTES_MAX: usize = 32 * TABLE_ELEMENTS_MAX + (1 << 20);
/// Table bytes that are cleared in place, as `PoolPlan::kept_bytes` of memory are: enough for the
/// functions of most guests.
const TABLE_KEPT_BYTES: usize = 16 << 10;
/// The same with the page scan, which clears only what was written: enough for an interpreter.
const SCANNED_TABLE_KEPT_BYTES: usize = 64 << 10;
/// The most shards into which wasmtime divides a pool. Trimming takes one slot of each at a time, so the pools have that many more.
pub(crate) const SHARDS_MAX: u32 = 16;
/// Idle slots that stay bound to the module that used them last, so that the next request of that
/// module finds its pages mapped. More apps than this, called in turn, remap at every call.
pub(crate) const WARM_SLOTS: u32 = 128;
/// The size up to which any data segments become a memory image. This is wasmtime's default.
const SPARSE_IMAGE_BYTES: u64 = 16 << 20;
/// The same as a multiple of a larger binary's size. The compiler's memory limit grows faster.
const IMAGE_BYTES_PER_BYTE: u64 = 4;

/// Builds the engine for `plan`. If the host refuses the address space, tries smaller plans and
/// finally one without pools. Also returns the plan that was used.
pub(crate) fn build(plan: PoolPlan) -> Result<(Engine, PoolPlan), SandboxError> {
    // Since Linux 6.7.
    build_with(plan, PoolingAllocationConfig::is_pagemap_scan_available())
}

/// Whether the engine resets only the pages that a guest wrote.
pub(crate) fn scans_pages(engine: &Engine) -> bool {
    let pools = engine.get_pooling_config();
    pools.is_some_and(|pools| pools.get_pagemap_scan() == Enabled::Yes)
}

fn build_with(mut plan: PoolPlan, page_scan: bool) -> Result<(Engine, PoolPlan), SandboxError> {
    loop {
        let tried = match page_scan && plan.pooled {
            true => plan.clone().with_page_scan(),
            false => plan.clone(),
        };
        match Engine::new(&config(&tried, page_scan)) {
            Ok(engine) => return Ok((engine, tried)),
            Err(error) if !plan.pooled => {
                return Err(SandboxError::Engine {
                    reason: wasmtime_chain(&error),
                });
            }
            Err(error) => {
                let reason = wasmtime_chain(&error);
                let smaller = plan.halved().unwrap_or_else(|| plan.on_demand(&reason));
                tracing::warn!(
                    slots = plan.slots,
                    next = smaller.slots,
                    pooled = smaller.pooled,
                    reason,
                    "cannot reserve the planned sandbox pool; trying a smaller one. Raise vm.max_map_count and the address space \
                     limit (ulimit -v) to avoid this"
                );
                plan = smaller;
            }
        }
    }
}

/// This machine's instruction set, as Cranelift sees it.
fn native_isa() -> Result<OwnedTargetIsa, String> {
    let isa = cranelift_native::builder()?.finish(Flags::new(settings::builder()));
    isa.map_err(|error| error.to_string())
}

/// The features of this CPU that compiled code may use, separated by commas.
pub(crate) fn cpu_features() -> String {
    let flags = native_isa().map(|isa| isa.isa_flags()).unwrap_or_default();
    let enabled = flags.iter().filter(|flag| flag.as_bool() == Some(true));
    enabled.map(|flag| flag.name).collect::<Vec<_>>().join(",")
}

/// An engine that only compiles: for this machine, or for one of the same architecture with these [`cpu_features`].
///
/// # Errors
/// A feature is unknown, or wasmtime rejects the configuration.
pub(crate) fn without_sandboxes(cpu_features: Option<&str>) -> Result<Engine, String> {
    Engine::new(&optimized_code(cpu_features)?).map_err(|error| wasmtime_chain(&error))
}

/// An engine that compiles one binary of this size, and allows its memory images to be sparse.
///
/// Sandboxes share a memory image until they write to it. By default, wasmtime makes none above [`SPARSE_IMAGE_BYTES`] unless data
/// fills half of it, and a snapshot's heap often has more free space. It then compiles code that copies each of thousands of segments
/// into every sandbox.
///
/// # Errors
/// wasmtime rejects the configuration.
pub(crate) fn for_binary(mut config: Config, wasm_bytes: u64) -> Result<Engine, String> {
    let image_bytes = wasm_bytes.saturating_mul(IMAGE_BYTES_PER_BYTE);
    config.memory_guaranteed_dense_image_size(image_bytes.max(SPARSE_IMAGE_BYTES));
    Engine::new(&config).map_err(|error| wasmtime_chain(&error))
}

/// The settings of [`without_sandboxes`].
///
/// # Errors
/// A feature is unknown.
#[allow(unsafe_code)] // see SAFETY
pub(crate) fn optimized_code(cpu_features: Option<&str>) -> Result<Config, String> {
    let mut config = code();
    if let Some(features) = cpu_features {
        let isa = native_isa()?;
        // An explicit target turns off the detection of this CPU's features.
        let triple = isa.triple().to_string();
        config.target(&triple).map_err(|e| wasmtime_chain(&e))?;
        let known = isa.isa_flags();
        for feature in features.split(',').filter(|name| !name.is_empty()) {
            if !known.iter().any(|flag| flag.name == feature) {
                return Err(format!("{triple} has no CPU feature {feature:?}"));
            }
            // SAFETY: the flag selects instructions and disables no check. This engine runs nothing, and the one that loads the
            // code rejects features that its CPU lacks.
            unsafe { config.cranelift_flag_enable(feature) };
        }
    }
    Ok(config)
}

/// The settings of [`baseline`].
pub(crate) fn baseline_code() -> Config {
    let mut config = code();
    with_large_stack(&mut config).strategy(Strategy::Winch);
    config
}

/// An engine for Winch's code, which allocates sandboxes on demand.
///
/// # Errors
/// Winch does not support this machine.
pub(crate) fn baseline() -> Result<Engine, String> {
    Engine::new(&baseline_code()).map_err(|error| wasmtime_chain(&error))
}

/// An engine that runs the main engine's code, and allocates sandboxes on demand.
///
/// # Errors
/// wasmtime rejects the configuration.
pub(crate) fn large_stack() -> Result<Engine, String> {
    Engine::new(with_large_stack(&mut code())).map_err(|error| wasmtime_chain(&error))
}

fn with_large_stack(config: &mut Config) -> &mut Config {
    config
        .max_wasm_stack(LARGE_STACK_BYTES)
        .async_stack_size(LARGE_STACK_BYTES + STACK_BYTES - GUEST_STACK_BYTES)
}

fn config(plan: &PoolPlan, page_scan: bool) -> Config {
    let mut config = code();
    let strategy = if plan.pooled {
        InstanceAllocationStrategy::Pooling(pools(plan, page_scan))
    } else {
        InstanceAllocationStrategy::OnDemand
    };
    config.allocation_strategy(strategy);
    config
}

/// The settings that compiled code depends on. Sandbox allocation is not among them.
fn code() -> Config {
    let mut config = Config::new();
    config
        .epoch_interruption(true)
        .wasm_component_model(true)
        // Required by WASI 0.3.
        .wasm_component_model_async(true)
        // Only for the code that `image::stacks` appends. Admission refuses an image that uses this.
        .wasm_component_model_threading(true)
        // Shared memories bypass the memory limit and the pools, so images that use them are
        // rejected.
        .wasm_threads(false)
        .parallel_compilation(true)
        .memory_init_cow(true)
        // Traps are reported by function. The map of instructions would only enlarge the code and the compiler's memory.
        .generate_address_map(false)
        .wasm_backtrace_max_frames(Some(BACKTRACE_FRAMES))
        .max_wasm_stack(GUEST_STACK_BYTES)
        .async_stack_size(STACK_BYTES);
    config
}

fn pools(plan: &PoolPlan, page_scan: bool) -> PoolingAllocationConfig {
    let slots = plan.slots.saturating_add(SHARDS_MAX);
    let (scan, table_kept_bytes) = match page_scan {
        true => (Enabled::Yes, SCANNED_TABLE_KEPT_BYTES),
        false => (Enabled::No, TABLE_KEPT_BYTES),
    };
    let memories = u32::try_from(MEMORIES_MAX).unwrap_or(u32::MAX);
    let mut pools = PoolingAllocationConfig::new();
    pools
        .total_memories(slots)
        .total_stacks(slots)
        .total_component_instances(slots)
        .total_gc_heaps(slots)
        .total_tables(slots.saturating_mul(TABLES_PER_SLOT))
        .total_core_instances(slots.saturating_mul(CORE_INSTANCES_PER_SLOT))
        .max_core_instance_size(INSTANCE_BYTES_MAX)
        .max_component_instance_size(INSTANCE_BYTES_MAX)
        .table_elements(TABLE_ELEMENTS_MAX)
        .max_memory_size(usize::try_from(plan.max_memory_bytes).unwrap_or(usize::MAX))
        .max_memories_per_module(memories)
        .max_memories_per_component(memories)
        .max_tables_per_module(memories)
        .max_unused_warm_slots(WARM_SLOTS)
        // Requires wasmtime 48.0.12. Earlier releases leave swapped-out pages to the slot's next guest.
        .pagemap_scan(scan)
        .linear_memory_keep_resident(usize::try_from(plan.kept_bytes).unwrap_or(0))
        .table_keep_resident(table_kept_bytes);
    pools
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::plan::Machine;
    use futures::executor::block_on;
    use wasmtime::{Instance, Module, Ref, Store};

    /// 1,024 slots, of which unused ones may keep 128 MiB.
    pub(crate) fn plan() -> PoolPlan {
        PoolPlan::new(Machine::detect(), Some(1 << 30))
    }

    /// Checks that a new instance has only its module's data, and then writes to every `stride`th page and to its table.
    fn check_and_overwrite(module: &Module, data: (usize, &[u8]), stride: usize) -> usize {
        let mut store = Store::new(module.engine(), ());
        store.set_epoch_deadline(1);
        let instance = block_on(Instance::new_async(&mut store, module, &[])).unwrap();
        let memory = instance.get_memory(&mut store, "memory").unwrap();
        memory.grow(&mut store, 320).unwrap();
        let bytes = memory.data_mut(&mut store);
        let mut expect = vec![0; bytes.len()];
        expect[data.0..][..data.1.len()].copy_from_slice(data.1);
        assert!(*bytes == expect, "memory of an earlier instance");
        for page in bytes.chunks_mut(4096).step_by(stride) {
            page.fill(0xa5);
        }
        let address = bytes.as_ptr().addr();
        let table = instance.get_table(&mut store, "table").unwrap();
        let function = instance.get_func(&mut store, "function");
        for index in (0..table.size(&store)).step_by(100) {
            assert!(table.get(&mut store, index).unwrap().is_null());
            table.set(&mut store, index, Ref::Func(function)).unwrap();
        }
        address
    }

    #[test]
    fn a_sparse_snapshot_becomes_a_memory_image_in_proportion_to_its_size() {
        let half = "a".repeat(3 << 20);
        for (extent, is_image) in [(20 << 20, true), (100 << 20, false)] {
            let last = extent - half.len();
            let text = format!(
                r#"(module (memory 1600) (data (i32.const 0) "{half}") (data (i32.const {last}) "{half}"))"#
            );
            let wasm = wat::parse_str(text).unwrap();
            let engine = for_binary(code(), wasm.len() as u64).unwrap();
            let compiled = engine.precompile_module(&wasm).unwrap();
            assert_eq!(compiled.len() >= extent, is_image, "{extent} bytes");
        }
    }

    #[test]
    fn no_data_survives_in_a_slot() {
        for page_scan in [false, PoolingAllocationConfig::is_pagemap_scan_available()] {
            let (engine, plan) = build_with(plan(), page_scan).unwrap();
            assert!(plan.pooled && scans_pages(&engine) == page_scan);
            let module = |offset: usize, text: &str| {
                let text = format!(
                    r#"(module (memory (export "memory") 4) (data (i32.const {offset}) "{text}")
                        (table (export "table") 20000 funcref) (func (export "function")))"#
                );
                Module::new(&engine, wat::parse_str(text).unwrap()).unwrap()
            };
            let (first, second) = (module(8192, "first"), module(70_000, "second"));
            // More pages than are kept, more regions than one scan returns, and a few pages.
            let strides = [1, 2, 1000, 1];
            let slots = strides.map(|stride| check_and_overwrite(&first, (8192, b"first"), stride));
            assert_eq!(slots, [slots[0]; 4]);

            // The second module gets that slot once it is the only free one.
            let (mut held, blank) = (Vec::new(), module(0, ""));
            let hold = |module: &Module| {
                let mut store = Store::new(&engine, ());
                store.set_epoch_deadline(1);
                let instance = block_on(Instance::new_async(&mut store, module, &[]));
                instance.is_ok().then_some(store)
            };
            let own = hold(&first);
            held.extend(std::iter::from_fn(|| hold(&blank)));
            drop(own);
            check_and_overwrite(&first, (8192, b"first"), 1);
            assert_eq!(
                check_and_overwrite(&second, (70_000, b"second"), 1),
                slots[0]
            );
        }
    }
}
