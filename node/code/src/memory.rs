//! Whether a server has the memory to serve a node's request without endangering its store.

use euston_platform::resources::Memory;

const MIB: u64 = 1 << 20;
/// The compiler's memory for a large binary, as a multiple of its size. That includes the copy in the server's process.
const COMPILER_FACTOR: u64 = 16;
const COMPILER_BASE_BYTES: u64 = 256 * MIB;

/// The estimated memory for compiling a binary. The compiler's own limit applies if that is too low.
pub(crate) fn to_compile(wasm_bytes: u64) -> u64 {
    (wasm_bytes.saturating_mul(COMPILER_FACTOR)).saturating_add(COMPILER_BASE_BYTES)
}

pub(crate) fn has_room(bytes: u64) -> bool {
    bytes <= Memory::read().spare()
}
