//! What tokio needs from an operating system and wasi-libc lacks.
//!
//! The linker sends calls of the libc function `NAME` to `__wrap_NAME`, and `__real_NAME` is the
//! original. The build finds the list of wrapped functions in these files.

mod host;
mod libc;
pub mod lookup;
mod process;
pub mod selector;
pub mod signals;
mod socket_calls;
mod socket_io;
mod sockets;
mod watch;
