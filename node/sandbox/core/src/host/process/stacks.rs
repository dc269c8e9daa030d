//! `euston:process/stacks`: counts and charges a sandbox's stacks, and permits only valid switches between them.
//!
//! wasmtime does the switch itself, in the module that [`crate::image::stacks`] appends.

use crate::engine::LARGE_STACK_BYTES;
use crate::image::stacks::{BEGIN, LEAVE};
use crate::limits::{Limits, OutOfMemory, Reservation};
use crate::state::{Guest, end_slice};
use euston_shares::{Permit, Pool, Tenant};
use std::ffi::{c_int, c_void};
use std::time::{Duration, Instant};
use wasmtime::component::{ComponentType, Linker, Lower, WasmList};
use wasmtime::{Store, StoreContextMut};

/// Stacks of one sandbox, besides its first.
const STACKS_MAX: usize = 1_024;
/// The charge for a stack that has used less, including wasmtime's records.
const STACK_BYTES_MIN: u64 = 64 << 10;
/// A switch measures the stacks that have run, if this time has passed. It bounds the memory that is not charged yet.
const MEASURE_INTERVAL: Duration = Duration::from_millis(5);
/// The smallest page size of any machine.
const PAGE_BYTES_MIN: usize = 4 << 10;

#[derive(Clone, Copy, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
enum Refusal {
    #[component(name = "disabled")]
    Disabled,
    #[component(name = "sandbox-limit")]
    SandboxLimit,
    #[component(name = "node-limit")]
    NodeLimit,
    #[component(name = "out-of-memory")]
    OutOfMemory,
}

#[derive(Debug, thiserror::Error)]
#[error("it switched to the stack {0}, which is running or was not reserved")]
struct InvalidSwitch(u32);

#[derive(Default)]
struct Stack {
    /// wasmtime's index, or 0 until the stack has started.
    thread: u32,
    /// An address near its start. The sandbox's first stack has none, because it is charged in full.
    top: Option<usize>,
    charged_bytes: u64,
    _permit: Option<Permit>,
}

pub(crate) struct Stacks {
    /// `None` if the node has turned the feature off.
    node: Option<Pool>,
    tenant: Tenant,
    all: Vec<Stack>,
    running: usize,
    previous: usize,
    /// The stacks that have run since `measured`.
    unmeasured: Vec<usize>,
    measured: Instant,
    /// For the growth of the running stack.
    overhead: Option<Reservation>,
    slice_flag: Option<WasmList<u8>>,
}

impl Stacks {
    /// Gives a command's sandbox the interface.
    pub(crate) fn install(store: &mut Store<Guest>, node: Option<Pool>, tenant: Tenant) {
        store.data_mut().stacks = Some(Box::new(Self {
            node,
            tenant,
            all: vec![Stack::default()],
            running: 0,
            previous: 0,
            unmeasured: Vec::new(),
            measured: Instant::now(),
            overhead: None,
            slice_flag: None,
        }));
        store.epoch_deadline_callback(|store| {
            mark_slice(&store);
            Ok(end_slice())
        });
    }

    /// Returns the thread of the stack that continues.
    fn leave(&mut self, target: u32, limits: &mut Limits) -> wasmtime::Result<u32> {
        let index = target as usize;
        let next = self.all.get(index).filter(|_| index != self.running);
        let thread = next.ok_or(InvalidSwitch(target))?.thread;
        if !self.unmeasured.contains(&self.running) {
            self.unmeasured.push(self.running);
        }
        if self.measured.elapsed() >= MEASURE_INTERVAL {
            self.measure(limits)?;
        }
        (self.previous, self.running) = (self.running, index);
        Ok(thread)
    }

    fn measure(&mut self, limits: &mut Limits) -> Result<(), OutOfMemory> {
        for index in self.unmeasured.drain(..) {
            let stack = &mut self.all[index];
            let bytes = stack.top.map_or(0, resident_bytes);
            if bytes > stack.charged_bytes {
                limits.charge(bytes - stack.charged_bytes)?;
                stack.charged_bytes = bytes;
            }
        }
        self.measured = Instant::now();
        Ok(())
    }
}

fn reserve(guest: &mut Guest) -> Result<u32, Refusal> {
    let stacks = guest.stacks.as_mut().ok_or(Refusal::Disabled)?;
    let node = stacks.node.as_ref().ok_or(Refusal::Disabled)?;
    if stacks.all.len() > STACKS_MAX {
        return Err(Refusal::SandboxLimit);
    }
    let permit = node.try_acquire(&stacks.tenant, 1);
    let permit = permit.ok_or(Refusal::NodeLimit)?;
    if stacks.overhead.is_none() {
        let overhead = (guest.limits.accounts()).reserve_overhead(LARGE_STACK_BYTES as u64);
        stacks.overhead = Some(overhead.or(Err(Refusal::OutOfMemory))?);
    }
    (guest.limits.try_charge(STACK_BYTES_MIN)).or(Err(Refusal::OutOfMemory))?;
    stacks.all.push(Stack {
        charged_bytes: STACK_BYTES_MIN,
        _permit: Some(permit),
        ..Stack::default()
    });
    Ok(stacks.all.len() as u32 - 1)
}

/// The memory that the guest's part of a stack occupies. All of it counts if the kernel does not answer.
#[allow(unsafe_code)] // see SAFETY
fn resident_bytes(top: usize) -> u64 {
    unsafe extern "C" {
        fn getpagesize() -> c_int;
        fn mincore(start: *mut c_void, length: usize, pages: *mut u8) -> c_int;
    }
    // SAFETY: It has no precondition.
    let page_bytes = PAGE_BYTES_MIN.max(unsafe { getpagesize() } as usize);
    let start = (top.next_multiple_of(page_bytes)).saturating_sub(LARGE_STACK_BYTES);
    let mut pages = [0; LARGE_STACK_BYTES / PAGE_BYTES_MIN];
    let start = std::ptr::without_provenance_mut(start);
    // SAFETY: The kernel does not access the range, and writes one byte for each of its pages.
    match unsafe { mincore(start, LARGE_STACK_BYTES, pages.as_mut_ptr()) } {
        0 => (pages.iter().filter(|state| *state & 1 != 0).count() * page_bytes) as u64,
        _ => LARGE_STACK_BYTES as u64,
    }
}

#[allow(unsafe_code)] // see SAFETY
fn mark_slice(store: &StoreContextMut<'_, Guest>) {
    let stacks = store.data().stacks.as_ref();
    let flag = stacks.and_then(|stacks| stacks.slice_flag.as_ref());
    if let Some(byte) = flag.and_then(|flag| flag.as_le_slice(store).first()) {
        let byte = std::ptr::with_exposed_provenance_mut::<u8>(std::ptr::from_ref(byte).addr());
        // SAFETY: wasmtime has just located the byte in the guest's memory, which is a writable mapping. The guest is paused, and
        // nothing else has a reference to it while the store is borrowed mutably. wasmtime offers no way to write to it.
        unsafe { byte.write_volatile(byte.read_volatile() | 1) };
    }
}

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut interface = linker.instance("euston:process/stacks@0.1.0")?;
    interface.func_wrap("reserve", |mut store, (): ()| {
        Ok((reserve(store.data_mut()),))
    })?;
    interface.func_wrap("mark-slices", |mut store, (flag,): (WasmList<u8>,)| {
        if let Some(stacks) = &mut store.data_mut().stacks {
            stacks.slice_flag = Some(flag);
        }
        Ok(())
    })?;
    let mut root = linker.root();
    root.func_wrap(LEAVE, |mut store, (target,): (u32,)| {
        let guest = store.data_mut();
        let stacks = guest.stacks.as_mut().ok_or(InvalidSwitch(target))?;
        Ok((stacks.leave(target, &mut guest.limits)?,))
    })?;
    // The first call on a new stack.
    root.func_wrap(BEGIN, |mut store, (creator, thread): (u32, u32)| {
        if let Some(stacks) = &mut store.data_mut().stacks {
            stacks.all[stacks.previous].thread = creator;
            let stack = &mut stacks.all[stacks.running];
            (stack.thread, stack.top) = (thread, Some((&raw const thread).addr()));
        }
        Ok(())
    })
}
