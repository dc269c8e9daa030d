//! `changes()`, `total_changes()` and `last_insert_rowid()` of a connection whose calls run in different sessions.
//!
//! SQLite can set only the last of them, so the other two functions are replaced.

#![allow(unsafe_code)] // rusqlite cannot set the row ID, and its feature for defining functions is not enabled

use super::State;
use rusqlite::{Connection, ffi};
use std::cell::Cell;
use std::ffi::c_int;

/// The latest and the total number of changed rows.
type Counts = (i64, i64);

thread_local! {
    /// The counts of the connection and of this thread's session, when the session began to serve it.
    static START: Cell<(Counts, Counts)> = const { Cell::new(((0, 0), (0, 0))) };
}

/// The counts of the connection, given those of the session.
fn translate(now: Counts) -> Counts {
    let (connection, session) = START.get();
    let changes = if now == session { connection.0 } else { now.0 };
    (changes, connection.1.wrapping_add(now.1 - session.1))
}

fn counts(session: &Connection) -> Counts {
    (session.changes() as i64, session.total_changes() as i64)
}

unsafe extern "C" fn function<const IS_TOTAL: bool>(
    context: *mut ffi::sqlite3_context,
    _: c_int,
    _: *mut *mut ffi::sqlite3_value,
) {
    // SAFETY: SQLite passes the context of a running function, whose connection is open.
    unsafe {
        let db = ffi::sqlite3_context_db_handle(context);
        let now = (ffi::sqlite3_changes64(db), ffi::sqlite3_total_changes64(db));
        let (changes, total) = translate(now);
        ffi::sqlite3_result_int64(context, if IS_TOTAL { total } else { changes });
    }
}

/// Replaces the functions. `false` if memory is lacking.
pub(super) fn install(session: &Connection) -> bool {
    type Function =
        unsafe extern "C" fn(*mut ffi::sqlite3_context, c_int, *mut *mut ffi::sqlite3_value);
    let functions: [(_, Function); 2] = [
        (c"changes", function::<false>),
        (c"total_changes", function::<true>),
    ];
    functions.into_iter().all(|(name, function)| {
        // SAFETY: the connection is open, SQLite copies the name, and the function needs no user data.
        let code = unsafe {
            ffi::sqlite3_create_function_v2(
                session.handle(),
                name.as_ptr(),
                0,
                ffi::SQLITE_UTF8 | ffi::SQLITE_INNOCUOUS,
                std::ptr::null_mut(),
                Some(function),
                None,
                None,
                None,
            )
        };
        code == ffi::SQLITE_OK
    })
}

/// Makes the calling thread's session continue a connection.
pub(super) fn restore(session: &Connection, state: &State) {
    let connection = (state.counters.changes as i64, state.total_changes as i64);
    START.set((connection, counts(session)));
    // SAFETY: the connection is open.
    unsafe {
        ffi::sqlite3_set_last_insert_rowid(session.handle(), state.counters.last_insert_rowid)
    }
}

/// To be called after an insert, update or delete. One that changes no row may leave the session's counts as they were.
pub(super) fn note_write(session: &Connection) {
    if session.changes() == 0 {
        let ((_, total), start) = START.get();
        START.set(((0, total), start));
    }
}

pub(super) fn save(session: &Connection, state: &mut State) {
    let (changes, total) = translate(counts(session));
    state.counters.last_insert_rowid = session.last_insert_rowid();
    (state.counters.changes, state.total_changes) = (changes as u64, total as u64);
}
