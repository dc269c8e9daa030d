//! The stack of a native process, for commands that import `euston:process`.
//!
//! Their libraries bound recursion for such a stack: Go's JSON decoder allows 10,000 levels, and an overflow ends the whole
//! server. wasmtime sets the size for each engine, and a pool never frees stack pages. So their code is loaded into another
//! engine, which has no pools.

use super::code_cache::CodeCache;
use super::handlers::Handlers;
use super::inspect::ImageInfo;
use super::modules::Imports;
use super::{COMMAND, Entries, Image, exports_p3};
use crate::engine;
use crate::error::{ImageError, SandboxError};
use crate::host::Linkers;
use crate::host::rare::RareBindings;
use std::sync::OnceLock;
use wasmparser::{CanonicalFunction, CanonicalOption, Parser, Payload};
use wasmtime::Engine;

pub(crate) struct LargeStack {
    pub(crate) engine: Engine,
    rare: RareBindings,
    linkers: OnceLock<Result<Linkers, String>>,
}

impl LargeStack {
    pub(crate) fn new(rare: RareBindings) -> Result<Self, SandboxError> {
        Ok(Self {
            engine: engine::large_stack().map_err(|reason| SandboxError::Engine { reason })?,
            rare,
            linkers: OnceLock::new(),
        })
    }

    /// Loads and links a component's code, which the main engine has checked against its bounds. Blocks.
    pub(crate) fn image(
        &self,
        cache: &CodeCache,
        (key, imports): (blake3::Hash, Option<Imports>),
        info: ImageInfo,
        digest: blake3::Hash,
    ) -> Result<Image, ImageError> {
        let failed = |reason| ImageError::Io { reason };
        let link = || Linkers::new(&self.engine, self.rare).map_err(|error| error.to_string());
        let linkers = self.linkers.get_or_init(link).as_ref();
        let linkers = linkers.map_err(|reason| failed(reason.clone()))?;
        let code = cache.load(&self.engine, &key, true).map_err(failed)?;
        let code = code.ok_or_else(|| failed("its code was removed from the cache".to_owned()))?;
        Ok(Image {
            has_large_stack: true,
            ..Image::link(linkers, (code, imports), info, digest)?
        })
    }
}

/// Whether a binary gets the large stack. Handlers and asynchronous components do not, because they can have many stacks.
pub(crate) fn applies(wasm: &[u8], info: &ImageInfo) -> bool {
    let is_synchronous = |payload| match payload {
        Ok(Payload::ComponentCanonicalSection(section)) => {
            (section.into_iter()).all(|function| function.is_ok_and(|one| shares_stack(&one)))
        }
        other => other.is_ok(),
    };
    info.imports_process()
        && (info.is_resident() || !Entries::of(info).http)
        && !(Handlers::is_exported(info) || exports_p3(info, COMMAND))
        && Parser::new(0).parse_all(wasm).all(is_synchronous)
}

/// Whether a function runs on the stack of its caller, or on one that the node [has counted](super::stacks).
fn shares_stack(function: &CanonicalFunction) -> bool {
    match function {
        CanonicalFunction::Lift { options, .. } | CanonicalFunction::Lower { options, .. } => {
            !options.contains(&CanonicalOption::Async)
        }
        CanonicalFunction::ResourceNew { .. }
        | CanonicalFunction::ResourceDrop { .. }
        | CanonicalFunction::ResourceRep { .. }
        | CanonicalFunction::ThreadIndex
        | CanonicalFunction::ThreadNewIndirect { .. }
        | CanonicalFunction::ThreadSuspendThenResume { .. } => true,
        _ => false,
    }
}
