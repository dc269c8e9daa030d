//! The local time zone, beneath libc's `localtime_r` and `mktime`. `corrections.py` makes libc call [`lookup`].

use alloc::ffi::CString;
use alloc::vec::Vec;
use core::ffi::{c_char, c_int};
use core::ptr::null_mut;

use tz::{LocalTimeType, TimeZone, TimeZoneSettings};

use crate::python::{Bytes, Object, PyArg_ParseTuple, PyBool_FromLong, PyLong_FromSize_t};

const DAY: i64 = 86_400;

static mut LOCAL: Local = Local {
    zone: None,
    names: Vec::new(),
};

struct Local {
    /// `None` is UTC.
    zone: Option<TimeZone>,
    /// Never freed, because each `struct tm` points to one.
    names: Vec<CString>,
}

impl Local {
    fn at(&self, time: i64) -> LocalTimeType {
        let found = self
            .zone
            .as_ref()
            .and_then(|zone| zone.find_local_time_type(time).ok());
        found.copied().unwrap_or(LocalTimeType::utc())
    }

    /// A skipped or repeated time has the offset before the transition.
    fn at_wall_clock(&self, time: i64) -> LocalTimeType {
        let around = [self.at(time - DAY), self.at(time + DAY)];
        let fits = |one: &LocalTimeType| self.at(time - i64::from(one.ut_offset())) == *one;
        around.into_iter().find(fits).unwrap_or(around[0])
    }

    /// The nearest type within a year that has the other value of `is_dst`.
    fn opposite(&self, time: i64, own: LocalTimeType) -> LocalTimeType {
        let months = (1..=12).flat_map(|count| [-count, count]);
        let mut near = months.map(|count| self.at(time + count * 30 * DAY));
        near.find(|one| one.is_dst() != own.is_dst()).unwrap_or(own)
    }

    fn intern(&mut self, name: &str) -> *const c_char {
        if name.is_empty() {
            return c"UTC".as_ptr();
        }
        let known = self
            .names
            .iter()
            .position(|one| one.as_bytes() == name.as_bytes());
        let index = known.unwrap_or_else(|| {
            self.names.push(CString::new(name).unwrap_or_default());
            self.names.len() - 1
        });
        self.names[index].as_ptr()
    }
}

/// Has the signature of wasi-libc's `__secs_to_zone`.
extern "C" fn lookup(
    time: i64,
    is_wall_clock: c_int,
    is_dst: &mut c_int,
    offset: &mut c_int,
    opposite_offset: Option<&mut c_int>,
    name: &mut *const c_char,
) {
    let local = &raw mut LOCAL;
    // SAFETY: The guest has one thread, and no reference outlives a call.
    let local = unsafe { &mut *local };
    let found = match is_wall_clock {
        0 => local.at(time),
        _ => local.at_wall_clock(time),
    };
    (*is_dst, *offset) = (found.is_dst().into(), found.ut_offset());
    *name = local.intern(found.time_zone_designation());
    if let Some(opposite_offset) = opposite_offset {
        *opposite_offset = local.opposite(time, found).ut_offset();
    }
}

/// `zone_lookup()` returns the index of [`lookup`] in the function table.
pub unsafe extern "C" fn lookup_index(_module: Object, _arguments: Object) -> Object {
    // SAFETY: Any value is valid.
    unsafe { PyLong_FromSize_t(lookup as *const () as usize) }
}

fn parse(data: &[u8]) -> Option<TimeZone> {
    let without_files = TimeZoneSettings::new(&[], |_| Err("no file".into()));
    let rule = || {
        without_files
            .parse_posix_tz(str::from_utf8(data).ok()?)
            .ok()
    };
    TimeZone::from_tz_data(data).ok().or_else(rule)
}

/// `set_zone(data)` takes a TZif file or a POSIX rule. For other data, it sets UTC and returns false.
pub unsafe extern "C" fn set(_module: Object, arguments: Object) -> Object {
    let mut data = Bytes::EMPTY;
    // SAFETY: The pointers match the format, `arguments` keeps the data alive, and the guest has one thread.
    unsafe {
        if PyArg_ParseTuple(
            arguments,
            c"y#".as_ptr(),
            &raw mut data.start,
            &raw mut data.length,
        ) == 0
        {
            return null_mut();
        }
        let zone = parse(data.get());
        let is_valid = zone.is_some();
        LOCAL.zone = zone;
        PyBool_FromLong(is_valid.into())
    }
}
