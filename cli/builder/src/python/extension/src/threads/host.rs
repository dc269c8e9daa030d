//! The imports that threads need. A handler must not have them, so `_extension` calls them only through [`host`].

use alloc::vec::Vec;
use core::mem::MaybeUninit;

use crate::global::Global;
use crate::unix::node::Outcome;
use crate::unix::transfer::DESTINATION;

/// `None` in a handler.
pub static HOST: Global<Option<&Functions>> = Global::new(None);

const TOKENS_MAX: usize = 256;

/// The indices of the ready pollables, and whether a token or the timeout may have ended the wait.
type Polled = (Vec<u32>, bool);

/// Times are nanoseconds, and `None` is no timeout.
pub struct Functions {
    pub now: fn() -> u64,
    pub poll: fn(&[u32], Option<u64>, Tokens) -> Polled,
    pub drop_pollable: fn(u32),
    pub watch: fn(u32, u32),
    pub wait_for_tokens: fn(Option<u64>) -> Vec<u32>,
    /// The error is a `refusal` of `euston:process/stacks`.
    pub reserve_stack: fn() -> Result<u32, u8>,
    pub mark_slices: fn(Option<*mut u8>),
}

#[derive(PartialEq)]
pub enum Tokens {
    EndTheWait,
    Ignored,
}

pub static FUNCTIONS: Functions = Functions {
    now: || now(),
    poll: poll_until,
    drop_pollable: |pollable| drop_pollable(pollable),
    watch: |pollable, token| watch(pollable, token),
    wait_for_tokens: |timeout| {
        let timeout = timeout.map_or(-1, |time| time.try_into().unwrap_or(-1));
        // SAFETY: The host returns at most that many.
        unsafe { receive(TOKENS_MAX, |out| wait(timeout, TOKENS_MAX, out)) }
    },
    reserve_stack: || {
        let mut out = MaybeUninit::uninit();
        // SAFETY: The host writes the result.
        match unsafe {
            reserve(out.as_mut_ptr());
            out.assume_init()
        } {
            Outcome::Ok(number) => Ok(number),
            Outcome::Err(refusal) => Err(refusal),
        }
    },
    // SAFETY: The caller replaces the flag before it frees it.
    mark_slices: |flag| unsafe { mark_slices(flag.unwrap_or_default(), flag.is_some().into()) },
};

pub fn host() -> &'static Functions {
    HOST.get().expect("a process")
}

#[link(wasm_import_module = "wasi:io/poll@0.2.6")]
unsafe extern "C" {
    #[link_name = "[resource-drop]pollable"]
    safe fn drop_pollable(pollable: u32);
    fn poll(pollables: *const u32, count: usize, out: *mut [usize; 2]);
}

#[link(wasm_import_module = "wasi:clocks/monotonic-clock@0.2.6")]
unsafe extern "C" {
    safe fn now() -> u64;
    #[link_name = "subscribe-duration"]
    safe fn subscribe_duration(nanoseconds: u64) -> u32;
}

#[link(wasm_import_module = "euston:process/readiness@0.1.0")]
unsafe extern "C" {
    safe fn watch(pollable: u32, token: u32);
    fn wait(timeout: i64, max: usize, out: *mut [usize; 2]);
    #[link_name = "wake-next-timer"]
    safe fn wake_next_timer();
}

#[link(wasm_import_module = "euston:process/stacks@0.1.0")]
unsafe extern "C" {
    fn reserve(out: *mut Outcome<u32, u8>);
    #[link_name = "mark-slices"]
    fn mark_slices(flag: *mut u8, length: usize);
}

/// # Safety
/// `call` must have the host return a list of at most `capacity` numbers.
unsafe fn receive(capacity: usize, call: impl FnOnce(*mut [usize; 2])) -> Vec<u32> {
    let (mut list, mut out) = (Vec::<u32>::with_capacity(capacity), [0; 2]);
    DESTINATION.replace((list.as_mut_ptr().cast(), capacity * size_of::<u32>()));
    call(&raw mut out);
    // SAFETY: The host has written that many.
    unsafe { list.set_len(out[1]) };
    list
}

fn poll_until(pollables: &[u32], timeout: Option<u64>, tokens: Tokens) -> Polled {
    if tokens == Tokens::EndTheWait {
        wake_next_timer();
    }
    let timer = subscribe_duration(timeout.unwrap_or(u64::MAX));
    let all = [pollables, &[timer]].concat();
    // SAFETY: The host returns at most one index for each pollable.
    let mut ready = unsafe { receive(all.len(), |out| poll(all.as_ptr(), all.len(), out)) };
    drop_pollable(timer);
    let count = ready.len();
    ready.retain(|index| (*index as usize) < pollables.len());
    let has_expired = ready.len() < count;
    (ready, has_expired)
}
