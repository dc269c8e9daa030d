//! Call stacks. Each has a part in the node, and one in linear memory. A stack never ends: it waits for its next job.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ffi::c_void;
use core::hint::black_box;
use core::ptr::null_mut;

use super::host::host;
use crate::errno;
use crate::global::Global;

/// With [`MARGIN_BYTES`], this gives CPython as much as `euston_build/corrections.py` leaves it of the first stack.
pub const STACK_BYTES: usize = 256 << 10;
/// For C code that does not check its depth.
pub const MARGIN_BYTES: usize = 32 << 10;
/// Linear memory has no guard pages, so each switch checks this value at the stack's end.
const CANARY: u64 = 0x57ac_57ac_57ac_57ac;

/// It returns the stack that continues.
pub type Job = fn(*mut c_void) -> &'static Stack;

pub struct Stack {
    number: u32,
    /// Null for the first stack.
    memory: Global<*mut u8>,
    job: Global<Option<(Job, *mut c_void)>>,
    /// The block in which a greenlet keeps Python's frames.
    pub frames: Global<*mut c_void>,
}

pub static FIRST: Stack = Stack::new(0, null_mut());
static RUNNING: Global<&Stack> = Global::new(&FIRST);
static SPARE: Global<Vec<&Stack>> = Global::new(Vec::new());
/// Why the node has last refused a stack.
pub static REFUSAL: Global<Option<u8>> = Global::new(None);

impl Stack {
    const fn new(number: u32, memory: *mut u8) -> Self {
        Self {
            number,
            memory: Global::new(memory),
            job: Global::new(None),
            frames: Global::new(null_mut()),
        }
    }

    /// The lowest address, unless this is the first stack.
    pub fn end(&self) -> Option<*mut u8> {
        Some(self.memory.get()).filter(|memory| !memory.is_null())
    }
}

pub fn running() -> &'static Stack {
    RUNNING.get()
}

/// A stack that starts `job` at the next switch to it.
pub fn take(job: Job, argument: *mut c_void) -> Option<&'static Stack> {
    let stack = SPARE.with(Vec::pop).or_else(create)?;
    stack.job.replace(Some((job, argument)));
    Some(stack)
}

fn create() -> Option<&'static Stack> {
    let reserved = (host().reserve_stack)();
    REFUSAL.replace(reserved.err());
    let number = reserved.ok()?;
    // `malloc` leaves the pages untouched.
    let memory = Box::leak(Box::<[u128]>::new_uninit_slice(STACK_BYTES / 16)).as_mut_ptr();
    // SAFETY: The block is larger, and aligned.
    unsafe { memory.cast::<u64>().write(CANARY) };
    Some(Box::leak(Box::new(Stack::new(number, memory.cast()))))
}

/// Returns when another stack switches back.
pub fn switch(target: &'static Stack) {
    let own = RUNNING.replace(target);
    if own.number == target.number {
        return;
    }
    // SAFETY: `create` has written it, and the block is never freed.
    let is_intact = |end: *mut u8| unsafe { end.cast::<u64>().read_volatile() } == CANARY;
    assert!(own.end().is_none_or(is_intact));
    let error = errno::get();
    let call = black_box(switch_in_node as extern "C" fn(u32, *mut u8));
    call(target.number, target.memory.get().wrapping_add(STACK_BYTES));
    errno::set(error);
}

/// `euston_build/stacks.py` replaces this function's table entry. The replacement keeps the caller's stack pointer, and gives a new
/// stack `top` as its own.
pub extern "C" fn switch_in_node(number: u32, top: *mut u8) {
    black_box((number, top));
    unreachable!()
}

/// The function of every new stack.
pub extern "C" fn start() {
    let own = running();
    while let Some((job, argument)) = own.job.replace(None) {
        let successor = job(argument);
        SPARE.with(|spare| spare.push(own));
        switch(successor);
    }
}
