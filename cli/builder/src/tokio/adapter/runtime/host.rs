//! The host's functions, in the canonical ABI of the component model.

use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

mod import {
    use super::{List, NextAddress, Tagged};

    #[link(wasm_import_module = "euston:process/readiness@0.1.0")]
    unsafe extern "C" {
        pub safe fn watch(pollable: u32, token: u32);
        pub safe fn wait(nanoseconds: i64, max: u32, tokens: &mut List<u32>);
    }
    #[link(wasm_import_module = "euston:process/signals@0.1.0")]
    unsafe extern "C" {
        pub safe fn stopping() -> u32;
    }
    #[link(wasm_import_module = "wasi:cli/exit@0.2.12")]
    unsafe extern "C" {
        #[link_name = "exit-with-code"]
        pub safe fn exit(code: u8) -> !;
    }
    #[link(wasm_import_module = "wasi:cli/environment@0.2.0")]
    unsafe extern "C" {
        #[link_name = "initial-cwd"]
        pub safe fn initial_cwd(result: &mut Tagged<List<u8>>);
    }
    #[link(wasm_import_module = "wasi:io/poll@0.2.0")]
    unsafe extern "C" {
        #[link_name = "[method]pollable.ready"]
        pub safe fn is_ready(pollable: u32) -> bool;
        #[link_name = "[resource-drop]pollable"]
        pub safe fn drop_pollable(pollable: u32);
    }
    #[link(wasm_import_module = "wasi:sockets/instance-network@0.2.0")]
    unsafe extern "C" {
        #[link_name = "instance-network"]
        pub safe fn network() -> u32;
    }
    #[link(wasm_import_module = "wasi:sockets/ip-name-lookup@0.2.0")]
    unsafe extern "C" {
        #[link_name = "resolve-addresses"]
        pub safe fn resolve(network: u32, name: *const u8, length: usize, result: &mut Tagged<u32>);
        #[link_name = "[method]resolve-address-stream.resolve-next-address"]
        pub safe fn next_address(stream: u32, result: &mut NextAddress);
        #[link_name = "[method]resolve-address-stream.subscribe"]
        pub safe fn subscribe(stream: u32) -> u32;
        #[link_name = "[resource-drop]resolve-address-stream"]
        pub safe fn drop_stream(stream: u32);
    }
}
pub use import::{exit, is_ready, stopping};

/// There is one thread and no unwinding, so a lock is neither contended nor poisoned.
pub fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[repr(C)]
#[derive(Default)]
pub struct List<T> {
    pub items: *mut T,
    pub length: usize,
}

impl<T: Clone> List<T> {
    /// For a list that the host has returned.
    fn into_vec(self) -> Vec<T> {
        if self.length == 0 {
            return Vec::new();
        }
        unsafe extern "C" {
            fn free(memory: *mut std::ffi::c_void);
        }
        // SAFETY: libc's `cabi_realloc` has allocated the items. Rust's allocator may be another.
        unsafe {
            let items = std::slice::from_raw_parts(self.items, self.length).to_vec();
            free(self.items.cast());
            items
        }
    }
}

/// An `option` or a `result`.
#[repr(C)]
#[derive(Default)]
pub struct Tagged<T> {
    tag: u8,
    value: T,
}

/// `result<option<ip-address>, error-code>`. An error's code is in the place of the option's tag.
type NextAddress = Tagged<Tagged<Tagged<[u16; 8]>>>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Direction {
    Read,
    Write,
}

/// What has become ready.
#[derive(Clone, Copy)]
pub enum Source {
    Socket(i32, Direction),
    /// With [`Resolver::id`].
    Lookup(u32),
    Stopping,
}

impl Source {
    fn token(self) -> u32 {
        match self {
            Self::Socket(fd, direction) => fd.cast_unsigned() << 2 | direction as u32,
            Self::Lookup(id) => id << 2 | 2,
            Self::Stopping => 3,
        }
    }

    fn of(token: u32) -> Self {
        let id = token >> 2;
        match token & 3 {
            0 => Self::Socket(id.cast_signed(), Direction::Read),
            1 => Self::Socket(id.cast_signed(), Direction::Write),
            2 => Self::Lookup(id),
            _ => Self::Stopping,
        }
    }
}

/// Makes [`wait`] report `source` once. Reports may be spurious.
pub fn watch(pollable: u32, source: Source) {
    import::watch(pollable, source.token());
}

pub fn wait(timeout: Option<Duration>, max: usize) -> impl Iterator<Item = Source> {
    let nanoseconds = timeout.map_or(-1, |time| time.as_nanos().try_into().unwrap_or(i64::MAX));
    let mut tokens = List::default();
    import::wait(nanoseconds, max as u32, &mut tokens);
    tokens.into_vec().into_iter().map(Source::of)
}

pub fn working_directory() -> Option<String> {
    let mut result = Tagged::default();
    import::initial_cwd(&mut result);
    String::from_utf8((result.tag == 1).then(|| result.value.into_vec())?).ok()
}

/// A case of `error-code` in `wasi:sockets/network`.
#[derive(PartialEq)]
pub struct ErrorCode(pub u8);

impl ErrorCode {
    pub const ACCESS_DENIED: Self = Self(1);
    pub const INVALID_ARGUMENT: Self = Self(3);
    pub const WOULD_BLOCK: Self = Self(8);
    pub const NAME_UNRESOLVABLE: Self = Self(18);
    pub const TEMPORARY_RESOLVER_FAILURE: Self = Self(19);
}

/// One name lookup.
pub struct Resolver {
    stream: u32,
    pollable: u32,
}

impl Resolver {
    pub fn start(name: &str) -> Result<Self, ErrorCode> {
        static NETWORK: Mutex<Option<u32>> = Mutex::new(None);
        let network = *lock(&NETWORK).get_or_insert_with(|| import::network());
        let mut result = Tagged::default();
        import::resolve(network, name.as_ptr(), name.len(), &mut result);
        match result.tag {
            0 => Ok(Self {
                stream: result.value,
                pollable: import::subscribe(result.value),
            }),
            _ => Err(ErrorCode(result.value as u8)),
        }
    }

    pub fn id(&self) -> u32 {
        self.stream
    }

    pub fn watch(&self) {
        watch(self.pollable, Source::Lookup(self.id()));
    }

    pub fn next(&self) -> Result<Option<IpAddr>, ErrorCode> {
        let mut result = NextAddress::default();
        import::next_address(self.stream, &mut result);
        let address = result.value.value;
        match (result.tag, result.value.tag, address.tag) {
            (0, 0, _) => Ok(None),
            (0, _, 0) => {
                let [[a, b], [c, d], ..] = address.value.map(u16::to_le_bytes);
                Ok(Some([a, b, c, d].into()))
            }
            (0, ..) => Ok(Some(address.value.into())),
            (_, code, _) => Err(ErrorCode(code)),
        }
    }
}

impl Drop for Resolver {
    fn drop(&mut self) {
        import::drop_pollable(self.pollable);
        import::drop_stream(self.stream);
    }
}
