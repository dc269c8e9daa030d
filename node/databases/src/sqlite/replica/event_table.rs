//! `euston_events`, an eponymous virtual table without rows (<https://www.sqlite.org/vtab.html>). It is in no schema or dump,
//! and a stored table of its name takes precedence.

#![allow(unsafe_code)] // rusqlite's feature for virtual tables is not enabled

use super::events::{Buffer, EventRow, Publisher, TOO_LARGE, TRANSACTION_BYTES_MAX};
use crate::Error;
use crate::sqlite::Value;
use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::ffi::{self, SQLITE_OK, sqlite3_value, sqlite3_vtab, sqlite3_vtab_cursor};
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::sync::Arc;

const SCHEMA: &CStr = c"CREATE TABLE x (id TEXT, type TEXT NOT NULL, data, source TEXT, broker TEXT, attributes TEXT)";

/// The table's state in one session.
#[derive(Default)]
pub(super) struct Events {
    pub(super) buffer: Buffer,
    /// That of the current job.
    pub(super) publisher: Option<Arc<dyn Publisher>>,
}

/// Checks the bytes that a transaction's events would have.
type Admit = Box<dyn Fn(usize) -> Result<(), Error>>;

struct Module {
    db: *mut ffi::sqlite3,
    events: Arc<Mutex<Events>>,
    admit: Admit,
}

#[repr(C)]
struct Table {
    base: sqlite3_vtab,
    module: *const Module,
}

impl Module {
    fn insert(&self, row: EventRow) -> Result<(), Error> {
        let mut events = self.events.lock();
        let publisher = events.publisher.as_ref();
        let publisher =
            publisher.ok_or_else(|| Error::Query("the caller may not publish".into()))?;
        let encoded = publisher.encode(row)?;
        (self.admit)(events.buffer.open.len() + encoded.len())?;
        events.buffer.open.extend(encoded);
        Ok(())
    }
}

static METHODS: ffi::sqlite3_module = ffi::sqlite3_module {
    iVersion: 2,
    xConnect: Some(connect),
    xBestIndex: Some(best_index),
    xDisconnect: Some(disconnect),
    xOpen: Some(open),
    xClose: Some(close),
    xFilter: Some(filter),
    xNext: Some(next),
    xColumn: Some(column),
    xRowid: Some(row_id),
    xEof: Some(is_at_end),
    xUpdate: Some(update),
    xBegin: Some(begin),
    xCommit: Some(end::<true>),
    xRollback: Some(end::<false>),
    xSavepoint: Some(savepoint),
    xRollbackTo: Some(roll_back_to),
    // SAFETY: null stands for a missing method.
    ..unsafe { std::mem::zeroed() }
};

/// Defines the table. `false` if memory is lacking.
pub(super) fn install(session: &Connection, events: Arc<Mutex<Events>>, admit: Admit) -> bool {
    unsafe extern "C" fn destroy(module: *mut c_void) {
        // SAFETY: it is the box below. SQLite calls this once, after it has disconnected the table.
        drop(unsafe { Box::from_raw(module.cast::<Module>()) });
    }
    // SAFETY: the connection is open, and owns the module from now on, also after a failure.
    unsafe {
        let (db, name) = (session.handle(), c"euston_events".as_ptr());
        let module = Box::into_raw(Box::new(Module { db, events, admit }));
        ffi::sqlite3_create_module_v2(db, name, &METHODS, module.cast(), Some(destroy)) == SQLITE_OK
    }
}

/// # Safety
/// `table` is from [`connect`], and stays connected.
unsafe fn module<'a>(table: *mut sqlite3_vtab) -> &'a Module {
    // SAFETY: a module outlives its tables.
    unsafe { &*(*table.cast::<Table>()).module }
}

unsafe extern "C" fn connect(
    db: *mut ffi::sqlite3,
    module: *mut c_void,
    _: c_int,
    _: *const *const c_char,
    table: *mut *mut sqlite3_vtab,
    _: *mut *mut c_char,
) -> c_int {
    // SAFETY: SQLite passes its connection and a place for the result, and initializes `base`.
    unsafe {
        let code = ffi::sqlite3_declare_vtab(db, SCHEMA.as_ptr());
        if code == SQLITE_OK {
            let (base, module) = (std::mem::zeroed(), module.cast_const().cast());
            *table = Box::into_raw(Box::new(Table { base, module })).cast();
        }
        code
    }
}

unsafe extern "C" fn disconnect(table: *mut sqlite3_vtab) -> c_int {
    // SAFETY: it is the box of `connect`.
    drop(unsafe { Box::from_raw(table.cast::<Table>()) });
    SQLITE_OK
}

extern "C" fn best_index(_: *mut sqlite3_vtab, _: *mut ffi::sqlite3_index_info) -> c_int {
    SQLITE_OK
}

unsafe extern "C" fn open(
    table: *mut sqlite3_vtab,
    cursor: *mut *mut sqlite3_vtab_cursor,
) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    unsafe { *cursor = Box::into_raw(Box::new(sqlite3_vtab_cursor { pVtab: table })) };
    SQLITE_OK
}

unsafe extern "C" fn close(cursor: *mut sqlite3_vtab_cursor) -> c_int {
    // SAFETY: it is the box of `open`.
    drop(unsafe { Box::from_raw(cursor) });
    SQLITE_OK
}

extern "C" fn filter(
    _: *mut sqlite3_vtab_cursor,
    _: c_int,
    _: *const c_char,
    _: c_int,
    _: *mut *mut sqlite3_value,
) -> c_int {
    SQLITE_OK
}

extern "C" fn is_at_end(_: *mut sqlite3_vtab_cursor) -> c_int {
    1
}

extern "C" fn next(_: *mut sqlite3_vtab_cursor) -> c_int {
    SQLITE_OK
}

extern "C" fn column(_: *mut sqlite3_vtab_cursor, _: *mut ffi::sqlite3_context, _: c_int) -> c_int {
    SQLITE_OK
}

extern "C" fn row_id(_: *mut sqlite3_vtab_cursor, _: *mut i64) -> c_int {
    ffi::SQLITE_MISUSE
}

/// Without rows, every change is an insert. Its values follow the old and the new row ID.
unsafe extern "C" fn update(
    table: *mut sqlite3_vtab,
    count: c_int,
    values: *mut *mut sqlite3_value,
    rowid: *mut i64,
) -> c_int {
    // SAFETY: SQLite passes a connected table, `count` values and a place for the row ID. It frees the message.
    unsafe {
        let module = module(table);
        let mut row: EventRow = std::array::from_fn(|_| Value::Null);
        let values = std::slice::from_raw_parts(values, count as usize)
            .iter()
            .skip(2);
        let copied = values
            .zip(&mut row)
            .try_for_each(|(from, to)| copy(*from).map(|value| *to = value));
        // `last_insert_rowid()` still names the application's own row.
        *rowid = ffi::sqlite3_last_insert_rowid(module.db);
        let Err(error) = copied.and_then(|()| module.insert(row)) else {
            return SQLITE_OK;
        };
        let message = format!("cannot insert into euston_events: {error}").replace('\0', "");
        let message = CString::new(message).unwrap_or_default();
        (*table).zErrMsg = ffi::sqlite3_mprintf(c"%s".as_ptr(), message.as_ptr());
        ffi::SQLITE_ERROR
    }
}

/// Numbers become text.
///
/// # Safety
/// `value` is an argument of the running method.
unsafe fn copy(value: *mut sqlite3_value) -> Result<Value, Error> {
    // SAFETY: the pointer has `length` bytes until the value is converted again.
    unsafe {
        let kind = ffi::sqlite3_value_type(value);
        let start = match kind {
            ffi::SQLITE_NULL => return Ok(Value::Null),
            ffi::SQLITE_BLOB if ffi::sqlite3_value_bytes(value) == 0 => return Ok(Value::Null),
            ffi::SQLITE_BLOB => ffi::sqlite3_value_blob(value).cast(),
            _ => ffi::sqlite3_value_text(value),
        };
        let bytes = match ffi::sqlite3_value_bytes(value) as usize {
            _ if start.is_null() => return Err(Error::Memory("out of memory".into())),
            length @ ..=TRANSACTION_BYTES_MAX => std::slice::from_raw_parts(start, length).to_vec(),
            _ => return Err(Error::Query(TOO_LARGE.into())),
        };
        match kind {
            ffi::SQLITE_BLOB => Ok(Value::Blob(bytes)),
            _ => String::from_utf8(bytes)
                .map(Value::Text)
                .map_err(|_| Error::Query("a text is not UTF-8".into())),
        }
    }
}

/// Without this method, SQLite would call none of the following.
extern "C" fn begin(_: *mut sqlite3_vtab) -> c_int {
    SQLITE_OK
}

unsafe extern "C" fn end<const IS_COMMIT: bool>(table: *mut sqlite3_vtab) -> c_int {
    // SAFETY: SQLite passes a connected table.
    unsafe { module(table) }.events.lock().buffer.end(IS_COMMIT);
    SQLITE_OK
}

/// A statement that may fail halfway has a savepoint too.
unsafe extern "C" fn savepoint(table: *mut sqlite3_vtab, level: c_int) -> c_int {
    if let Ok(level) = level.try_into() {
        // SAFETY: SQLite passes a connected table.
        unsafe { module(table) }
            .events
            .lock()
            .buffer
            .savepoint(level);
    }
    SQLITE_OK
}

unsafe extern "C" fn roll_back_to(table: *mut sqlite3_vtab, level: c_int) -> c_int {
    // SAFETY: SQLite passes a connected table.
    unsafe { module(table) }
        .events
        .lock()
        .buffer
        .roll_back_to(level.try_into().ok());
    SQLITE_OK
}
