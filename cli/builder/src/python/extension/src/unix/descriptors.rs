//! wasi-libc's table of descriptors. The layouts are those of `descriptor_table.h` and `file.c` in wasi-sdk 33, which componentize-py pins.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::cell::Cell;
use core::ffi::{c_int, c_void};

use libc::socklen_t;

use crate::errno::{Result, check};

pub type Data = *mut c_void;
type Action = Option<unsafe extern "C" fn(Data)>;
type Transfer = Option<extern "C" fn(Data, Data, usize, c_int, Data, usize) -> isize>;
type Name = Option<unsafe extern "C" fn(Data, *mut libc::sockaddr_in, *mut socklen_t) -> c_int>;

/// Linux also limits a process, and a leak must not use all memory.
const NUMBER_MAX: c_int = 65_535;

#[repr(C)]
#[derive(Clone, Copy)]
pub struct Entry {
    pub data: Data,
    pub methods: *const Methods,
}

#[repr(C)]
#[derive(Clone, Copy)]
pub struct Methods {
    pub free: Action,
    pub get_streams: [usize; 2],
    pub set_blocking: Option<extern "C" fn(Data, bool) -> c_int>,
    pub status: Option<unsafe extern "C" fn(Data, *mut libc::stat) -> c_int>,
    pub get_file: usize,
    pub seek: Option<extern "C" fn(Data, i64, c_int) -> i64>,
    pub close_streams: Action,
    pub get_flags: Option<extern "C" fn(Data) -> c_int>,
    pub set_flags: Option<extern "C" fn(Data, c_int) -> c_int>,
    pub for_terminals_and_connections: [usize; 4],
    /// Its own and the peer's.
    pub names: [Name; 2],
    pub listen: usize,
    pub receive: Transfer,
    pub send: Transfer,
    pub shut_down: Option<extern "C" fn(Data, c_int) -> c_int>,
    pub get_option: Option<unsafe extern "C" fn(Data, c_int, c_int, *mut c_int, Data) -> c_int>,
    pub set_option: Option<extern "C" fn(Data, c_int, c_int, Data, socklen_t) -> c_int>,
    pub for_poll: [usize; 2],
}

/// The start of an open file or directory.
#[repr(C)]
pub struct File {
    /// A `descriptor` of `wasi:filesystem`.
    pub handle: u32,
    pub offset: Cell<i64>,
    pub flags: Cell<c_int>,
}

impl File {
    pub fn has(&self, flags: c_int) -> bool {
        self.flags.get() & flags != 0
    }
}

/// An open file or socket with several numbers.
struct Shared {
    count: usize,
    free: Action,
    methods: Box<Methods>,
}

static mut SHARED: BTreeMap<Data, Shared> = BTreeMap::new();

unsafe extern "C" {
    safe fn descriptor_table_get_ref(fd: c_int) -> Option<&'static mut Entry>;
    pub safe fn descriptor_table_renumber(fd: c_int, target: c_int) -> c_int;
    fn descriptor_table_insert(entry: Entry) -> c_int;
}

pub fn entry(fd: c_int) -> Result<Entry> {
    descriptor_table_get_ref(fd).copied().ok_or(libc::EBADF)
}

/// Whether `recv` and `send` work on it, as on sockets, pipes and devices.
pub fn is_connection(fd: c_int) -> bool {
    // SAFETY: An entry's methods are alive.
    entry(fd).is_ok_and(|entry| unsafe { (*entry.methods).receive.is_some() })
}

/// `None` is a socket, a device or a standard stream. The reference is valid until the descriptor is closed.
pub fn file<'a>(fd: c_int) -> Result<Option<&'a File>> {
    let entry = descriptor_table_get_ref(fd).ok_or(libc::EBADF)?;
    // SAFETY: Only files have this method.
    Ok(unsafe { ((*entry.methods).get_file != 0).then(|| &*entry.data.cast()) })
}

pub fn handle(fd: c_int) -> Result<u32> {
    Ok(file(fd)?.ok_or(libc::EINVAL)?.handle)
}

pub fn close_streams(fd: c_int) {
    // SAFETY: The method belongs to the data.
    unsafe {
        if let Some(entry) = descriptor_table_get_ref(fd)
            && let Some(close) = (*entry.methods).close_streams
        {
            close(entry.data);
        }
    }
}

pub fn duplicate(fd: c_int) -> Result<c_int> {
    let entry = descriptor_table_get_ref(fd).ok_or(libc::EBADF)?;
    let all = &raw mut SHARED;
    // SAFETY: One thread runs at a time. The copy of the methods lives until the last number is closed.
    unsafe {
        let shared = (*all).entry(entry.data).or_insert_with(|| Shared {
            count: 1,
            free: (*entry.methods).free,
            methods: Box::new(Methods {
                free: Some(release),
                ..*entry.methods
            }),
        });
        shared.count += 1;
        entry.methods = &raw const *shared.methods;
    }
    insert(*entry)
}

pub fn insert(entry: Entry) -> Result<c_int> {
    // SAFETY: The table owns the entry from now on.
    unsafe {
        let fd = check(descriptor_table_insert(entry))?;
        if fd > NUMBER_MAX {
            libc::close(fd);
            return Err(libc::EMFILE);
        }
        Ok(fd)
    }
}

unsafe extern "C" fn release(data: Data) {
    let all = &raw mut SHARED;
    // SAFETY: One thread runs at a time, and libc has removed one number of `data`.
    unsafe {
        let Some(shared) = (*all).get_mut(&data) else {
            return;
        };
        shared.count -= 1;
        if shared.count == 0 {
            if let Some(free) = shared.free {
                free(data);
            }
            (*all).remove(&data);
        }
    }
}
