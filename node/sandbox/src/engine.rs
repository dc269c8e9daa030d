//! The wasmtime engine: one per process, sized for the machine.

use crate::SandboxError;
use crate::error::wasmtime_chain;
use crate::limits::{MEMORIES_MAX, TABLE_ELEMENTS_MAX};
use crate::plan::PoolPlan;
use cranelift_codegen::isa::OwnedTargetIsa;
use cranelift_codegen::settings::{self, Flags};
use std::num::NonZeroUsize;
use wasmtime::{Config, Engine, InstanceAllocationStrategy, PoolingAllocationConfig};

/// Frames of a trap's backtrace that are kept: enough to get from a language's panic machinery
/// down to the function that called it.
const BACKTRACE_FRAMES: NonZeroUsize = NonZeroUsize::MIN.saturating_add(31);
/// Stack that guest code may use. This is wasmtime's default, set explicitly because it is one of
/// Euston's limits.
const GUEST_STACK_BYTES: usize = 512 << 10;
/// Stack of a sandbox with the host functions it calls. Pages that are not touched cost nothing.
const STACK_BYTES: usize = 2 << 20;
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
/// Idle slots that stay bound to the module that used them last, so that the next request of that
/// module finds its pages mapped. More apps than this, called in turn, remap at every call.
const WARM_SLOTS: u32 = 128;

/// Builds the engine for `plan`. If the host refuses the address space, tries smaller plans and
/// finally one without pools. Also returns the plan that was used.
pub(crate) fn build(mut plan: PoolPlan) -> Result<(Engine, PoolPlan), SandboxError> {
    loop {
        match Engine::new(&config(&plan)) {
            Ok(engine) => return Ok((engine, plan)),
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
#[allow(unsafe_code)] // see SAFETY
pub(crate) fn without_sandboxes(cpu_features: Option<&str>) -> Result<Engine, String> {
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
    Engine::new(&config).map_err(|error| wasmtime_chain(&error))
}

fn config(plan: &PoolPlan) -> Config {
    let mut config = code();
    let strategy = if plan.pooled {
        InstanceAllocationStrategy::Pooling(pools(plan))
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
        // Shared memories bypass the memory limit and the pools, so images that use them are
        // rejected.
        .wasm_threads(false)
        .parallel_compilation(true)
        .memory_init_cow(true)
        .wasm_backtrace_max_frames(Some(BACKTRACE_FRAMES))
        .max_wasm_stack(GUEST_STACK_BYTES)
        .async_stack_size(STACK_BYTES);
    config
}

fn pools(plan: &PoolPlan) -> PoolingAllocationConfig {
    let slots = plan.slots;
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
        // Without `pagemap_scan`, which would be faster still: until wasmtime issue 14357 is
        // solved it can leave a guest's swapped-out pages to the slot's next guest.
        .linear_memory_keep_resident(usize::try_from(plan.kept_bytes).unwrap_or(0))
        .table_keep_resident(TABLE_KEPT_BYTES);
    pools
}
