//! Black-box tests of the sandbox with real guests.
//!
//! Most guests are written here as WebAssembly text. Those that need a whole language come from
//! wasm-examples/dist, or from the folder that `EUSTON_EXAMPLES` names.

mod baseline;
mod commands;
mod common;
mod compiler;
mod cpu;
mod dependencies;
mod examples;
mod host_calls;
mod hostile;
mod http;
mod images;
mod inline;
mod interfaces;
mod keyvalue;
mod loopback;
mod memory_queue;
mod needs_setup;
mod old_guests;
mod overload;
mod process;
mod proposals;
mod resident;
mod reuse;
mod shared_modules;
mod sockets;
mod stacks;
mod wasi03;
