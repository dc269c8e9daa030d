//! The interfaces that few guests use, or whose calls wait for a network or a disk.
//!
//! Linking a host function instantiates several kilobytes of wasmtime's generic code, which is most of this crate's compile
//! time. An `#[inline]` function is compiled in the crate that uses it. Every `link` function below has that attribute, so
//! their code is in `euston-sandbox`, which is optimised for size.

use wasmtime::component::Linker;

use super::{databases, llm, process, secrets, spin1, tls, unix_calls, wasi_2023};
use crate::state::Guest;

/// Links those interfaces.
#[derive(Clone, Copy)]
pub struct RareBindings(fn(&mut Linker<Guest>) -> wasmtime::Result<()>);

impl RareBindings {
    /// Adds their code to the calling crate.
    #[inline]
    pub fn compile_here() -> Self {
        Self(|linker| {
            tls::link(linker)?;
            process::tls::link(linker)?;
            unix_calls::link(linker)?;
            secrets::link(linker)?;
            llm::link(linker)?;
            databases::postgres::link(linker)?;
            databases::mysql::link(linker)?;
            databases::mqtt::link(linker)?;
            databases::redis::link(linker)?;
            spin1::link(linker)?;
            wasi_2023::link(linker)
        })
    }

    /// Call it after the other interfaces have been linked.
    pub(super) fn link(self, linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
        self.0(linker)
    }
}
