//! Charges SQLite's allocations to the connection of the calling thread. SQLite's own heap limit is
//! process-wide, so one pod could exhaust it for all.

#![allow(unsafe_code)] // rusqlite has no interface to SQLite's allocator

use crate::{Charge, Error, Limits};
use rusqlite::ffi;
use std::cell::RefCell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::{Arc, OnceLock};

/// The stack of a connection's thread.
pub(super) const STACK_BYTES: usize = 16 << 20;
/// Allocations fail below this stack depth, which ends the recursion over deeply nested views and triggers.
const STACK_DEPTH_MAX: usize = 1 << 20;

/// SQLite's default allocator.
struct Allocator {
    malloc: unsafe extern "C" fn(c_int) -> *mut c_void,
    realloc: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

static DEFAULT: OnceLock<Allocator> = OnceLock::new();

struct Account {
    charge: Charge,
    /// Bytes that were allocated for earlier callers.
    inherited: usize,
    stack_start: usize,
    refusal: Option<Error>,
    must_succeed: bool,
}

thread_local! {
    static ACCOUNT: RefCell<Option<Account>> = const { RefCell::new(None) };
}

fn with_account<T>(action: impl FnOnce(&mut Account) -> T) -> Option<T> {
    ACCOUNT
        .try_with(|account| account.borrow_mut().as_mut().map(action))
        .ok()
        .flatten()
}

fn stack_position() -> usize {
    let marker = 0_u8;
    std::hint::black_box(&raw const marker).addr()
}

/// Charges the calling thread's allocations until [`release_thread`].
pub(super) fn charge_thread_to(limits: &Arc<dyn Limits>) {
    ACCOUNT.set(Some(Account {
        charge: Charge::new(limits, usize::MAX),
        inherited: 0,
        stack_start: stack_position(),
        refusal: None,
        must_succeed: false,
    }));
}

/// Releases the calling thread's charge, and charges its further allocations to `limits`.
pub(super) fn transfer_thread_to(limits: &Arc<dyn Limits>) {
    with_account(|account| {
        account.inherited += account.charge.bytes();
        account.charge = Charge::new(limits, usize::MAX);
    });
}

/// The memory of the calling thread's connection.
pub(super) fn thread_bytes() -> usize {
    with_account(|account| account.inherited + account.charge.bytes()).unwrap_or(0)
}

/// Releases the calling thread's charge. Its connection must be closed.
pub(super) fn release_thread() {
    ACCOUNT.set(None);
}

/// The reason for the latest refused allocation.
pub(super) fn take_refusal() -> Option<Error> {
    with_account(|account| account.refusal.take()).flatten()
}

/// Reports an exceeded limit only after `read`: rusqlite panics if reading a column fails to allocate.
pub(super) fn without_failures<T>(read: impl FnOnce() -> T) -> Result<T, Error> {
    with_account(|account| (account.must_succeed, account.refusal) = (true, None));
    let value = read();
    with_account(|account| account.must_succeed = false);
    take_refusal().map_or(Ok(value), Err)
}

/// Records that an allocation changes its size. `false` if it must fail.
fn resize(from: c_int, to: c_int) -> bool {
    let bytes = from.abs_diff(to) as usize;
    let allowed = with_account(|account| {
        if to <= from {
            let uncharged = bytes.saturating_sub(account.charge.bytes());
            account.inherited = account.inherited.saturating_sub(uncharged);
            account.charge.shrink(bytes);
            return true;
        }
        let grown = match account.stack_start.abs_diff(stack_position()) {
            ..=STACK_DEPTH_MAX => account.charge.grow(bytes),
            _ => Err(Error::Query("the statement is nested too deeply".into())),
        };
        let Err(refusal) = grown else { return true };
        account.refusal = Some(refusal);
        if account.must_succeed {
            account.charge.exceed(bytes);
        }
        account.must_succeed
    });
    allowed.unwrap_or(true)
}

/// The size of an allocation of the default allocator, or 0 for null.
unsafe fn size(default: &Allocator, block: *mut c_void) -> c_int {
    // SAFETY: the caller passes a live allocation.
    if block.is_null() {
        0
    } else {
        unsafe { (default.size)(block) }
    }
}

unsafe extern "C" fn malloc(bytes: c_int) -> *mut c_void {
    // SAFETY: `realloc` accepts null.
    unsafe { realloc(null_mut(), bytes) }
}

unsafe extern "C" fn realloc(old: *mut c_void, bytes: c_int) -> *mut c_void {
    let Some(default) = DEFAULT.get() else {
        return null_mut();
    };
    // SAFETY: `old` is null or a live allocation of the default allocator, and so is `new`.
    unsafe {
        let before = size(default, old);
        if !resize(before, bytes) {
            return null_mut();
        }
        let new = if old.is_null() {
            (default.malloc)(bytes)
        } else {
            (default.realloc)(old, bytes)
        };
        // The allocator may have failed or rounded up.
        let after = if new.is_null() {
            before
        } else {
            size(default, new)
        };
        if after != bytes {
            with_account(|account| {
                account.charge.exceed(after.unsigned_abs() as usize);
                account.charge.shrink(bytes.unsigned_abs() as usize);
            });
        }
        new
    }
}

unsafe extern "C" fn free(block: *mut c_void) {
    if let Some(default) = DEFAULT.get() {
        // SAFETY: SQLite passes a live allocation of the default allocator.
        unsafe {
            resize(size(default, block), 0);
            (default.free)(block);
        }
    }
}

/// Installs the allocator. Must be called once, before any other use of SQLite.
pub(super) fn install() -> bool {
    // SAFETY: no other thread uses SQLite yet, all-zero methods are valid, each option gets the argument
    // types that it documents, and SQLite copies the methods.
    unsafe {
        let mut methods: ffi::sqlite3_mem_methods = std::mem::zeroed();
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETMALLOC, &raw mut methods);
        let mut replace = || {
            Some(Allocator {
                malloc: methods.xMalloc.replace(malloc)?,
                realloc: methods.xRealloc.replace(realloc)?,
                free: methods.xFree.replace(free)?,
                size: methods.xSize?,
            })
        };
        replace().is_some_and(|default| DEFAULT.set(default).is_ok())
            && ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods) == ffi::SQLITE_OK
            // The statistics take a process-wide lock for each allocation.
            && ffi::sqlite3_config(ffi::SQLITE_CONFIG_MEMSTATUS, 0) == ffi::SQLITE_OK
            // A guest that truncated a mapped file would end the node with SIGBUS.
            && ffi::sqlite3_config(ffi::SQLITE_CONFIG_MMAP_SIZE, 0_i64, 0_i64) == ffi::SQLITE_OK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocations_fail_deep_in_the_stack() {
        fn allocate_at(depth_kib: usize) -> bool {
            let frame = [0_u8; 1024];
            let allowed = if depth_kib == 0 {
                resize(0, 8)
            } else {
                allocate_at(depth_kib - 1)
            };
            std::hint::black_box(&frame);
            allowed
        }
        charge_thread_to(&(Arc::new(crate::Unlimited) as _));
        assert!(allocate_at(100));
        assert!(!allocate_at(STACK_DEPTH_MAX >> 10));
    }
}
