//! Bindings of `euston:files/unix`. A handler must not import it, so `_extension` calls them only through [`NODE`].

use core::mem::MaybeUninit;

use crate::errno::{self, Result};
use crate::global::Global;

/// `None` in a handler.
pub static NODE: Global<Option<&Functions>> = Global::new(None);

pub struct Functions {
    pub stat: fn(u32, &str, bool) -> Result<Status>,
    pub set_creation_mode: fn(u32),
    pub space: fn(u32) -> Result<Capacity>,
    pub lock_range: fn(u32, Owner, Range) -> Result,
    pub find_lock: fn(u32, Owner, Range) -> Result<Range>,
    pub clear_directory_lock: fn(u32, &str) -> Result,
}

pub static FUNCTIONS: Functions = Functions {
    stat,
    set_creation_mode,
    space,
    lock_range,
    find_lock,
    clear_directory_lock,
};

#[repr(C)]
pub struct Status {
    pub device: u64,
    pub inode: u64,
    pub links: u64,
    pub size: i64,
    pub blocks: i64,
    pub times: [i64; 3],
    pub mode: u32,
}

#[repr(C)]
pub struct Capacity {
    pub bytes: u64,
    pub free_bytes: u64,
    pub files: u64,
    pub free_files: u64,
}

#[repr(u8)]
#[derive(Clone, Copy)]
pub enum Kind {
    Unlocked,
    Shared,
    Exclusive,
}

impl Kind {
    /// Takes F_RDLCK, F_WRLCK or F_UNLCK.
    pub fn from_fcntl(kind: i16) -> Result<Self> {
        let kinds = [Self::Shared, Self::Exclusive, Self::Unlocked];
        kinds.get(kind as usize).copied().ok_or(libc::EINVAL)
    }

    pub fn to_fcntl(self) -> i16 {
        match self {
            Self::Shared => 0,
            Self::Exclusive => 1,
            Self::Unlocked => 2,
        }
    }
}

#[repr(u8)]
pub enum Owner {
    Process,
    OpenFile,
}

#[repr(C)]
pub struct Range {
    pub start: u64,
    pub length: u64,
    pub kind: Kind,
}

/// A `result` of the canonical ABI.
#[repr(C, u8)]
#[expect(dead_code, reason = "the host writes it")]
pub enum Outcome<T, E = u32> {
    Ok(T),
    Err(E),
}

mod raw {
    use super::{Capacity, Kind, Outcome, Owner, Range, Status};

    #[link(wasm_import_module = "euston:files/unix@0.1.0")]
    unsafe extern "C" {
        pub fn stat(
            base: u32,
            path: *const u8,
            length: usize,
            follows: bool,
            out: *mut Outcome<Status>,
        );
        #[link_name = "set-mode"]
        pub fn set_mode(
            base: u32,
            path: *const u8,
            length: usize,
            mode: u32,
            out: *mut Outcome<()>,
        );
        #[link_name = "set-creation-modes"]
        pub safe fn set_creation_modes(file: u32, directory: u32);
        pub fn space(base: u32, out: *mut Outcome<Capacity>);
        pub fn lock(file: u32, kind: Kind, out: *mut Outcome<()>);
        #[link_name = "lock-range"]
        pub fn lock_range(
            file: u32,
            owner: Owner,
            start: u64,
            length: u64,
            kind: Kind,
            out: *mut Outcome<()>,
        );
        #[link_name = "find-lock"]
        pub fn find_lock(
            file: u32,
            owner: Owner,
            start: u64,
            length: u64,
            kind: Kind,
            out: *mut Outcome<Range>,
        );
        #[link_name = "clear-directory-lock"]
        pub fn clear_directory_lock(
            base: u32,
            path: *const u8,
            length: usize,
            out: *mut Outcome<()>,
        );
    }
}

macro_rules! call {
    ($name:ident($($argument:expr),+)) => {{
        let mut out = MaybeUninit::uninit();
        // SAFETY: The host checks the arguments, and writes the whole result.
        match unsafe { raw::$name($($argument),+, out.as_mut_ptr()); out.assume_init() } {
            Outcome::Ok(value) => Ok(value),
            Outcome::Err(code) => Err(errno::from_linux(code)),
        }
    }};
}

fn stat(base: u32, path: &str, follows_link: bool) -> Result<Status> {
    call!(stat(base, path.as_ptr(), path.len(), follows_link))
}

pub fn set_mode(base: u32, path: &str, mode: u32) -> Result {
    call!(set_mode(base, path.as_ptr(), path.len(), mode))
}

fn set_creation_mode(mode: u32) {
    raw::set_creation_modes(mode, mode);
}

pub fn space(base: u32) -> Result<Capacity> {
    call!(space(base))
}

pub fn lock(file: u32, kind: Kind) -> Result {
    call!(lock(file, kind))
}

pub fn lock_range(file: u32, owner: Owner, range: Range) -> Result {
    call!(lock_range(
        file,
        owner,
        range.start,
        range.length,
        range.kind
    ))
}

pub fn find_lock(file: u32, owner: Owner, range: Range) -> Result<Range> {
    call!(find_lock(
        file,
        owner,
        range.start,
        range.length,
        range.kind
    ))
}

fn clear_directory_lock(base: u32, path: &str) -> Result {
    call!(clear_directory_lock(base, path.as_ptr(), path.len()))
}
