//! Code from Winch, wasmtime's baseline compiler, for development.
//!
//! Winch compiles an interpreter about six times as fast as Cranelift, so a changed guest serves sooner. It has had a sandbox escape
//! of its own, and lacks GC, exceptions and tail calls. Its code needs a separate engine, which has no pools.

use crate::engine;
use crate::error::{ImageError, SandboxError};
use crate::host::Linkers;
use crate::host::rare::RareBindings;
use crate::image::Image;
use crate::image::code_cache::{CodeCache, fingerprint};
use crate::image::compile::{self, Job, Need, Tier};
use crate::image::compiler::Compiler;
use crate::image::cost::CompileCost;
use crate::image::inspect::{ImageInfo, ImageKind};
use wasmtime::Engine;

/// Cranelift compiles smaller binaries in a few seconds at most.
pub(crate) const WASM_BYTES_MIN: usize = 4 << 20;

pub(crate) struct Baseline {
    pub(crate) engine: Engine,
    linkers: Linkers,
    cache: CodeCache,
}

impl Baseline {
    /// `None` if Winch does not support this machine.
    pub(crate) fn new(cache: &CodeCache, rare: RareBindings) -> Result<Option<Self>, SandboxError> {
        let Ok(engine) = engine::baseline() else {
            return Ok(None);
        };
        Ok(Some(Self {
            linkers: Linkers::new(&engine, rare)?,
            cache: cache.of_engine(fingerprint(&engine)),
            engine,
        }))
    }

    /// Compiles and links a binary. Blocks. `in_use` is that of [`CodeCache::keep`].
    pub(crate) fn image(
        &self,
        compiler: Option<&Compiler>,
        (digest, wasm, info): (blake3::Hash, &[u8], ImageInfo),
        in_use: &dyn Fn(&str) -> bool,
    ) -> Result<Image, ImageError> {
        let component = info.kind == ImageKind::Component;
        let job = Job {
            wasm,
            component,
            // Winch makes one pass, so its cost follows the size.
            effort: CompileCost::Some,
            need: Need::Now,
            tier: Tier::Baseline,
            cpu_features: None,
        };
        let mut code = compile::compile(&self.engine, compiler, &job)?;
        let cache = &self.cache;
        let code = cache.keep(&self.engine, &digest, &mut code, component, in_use)?;
        // The file stays mapped.
        cache.forget(&digest);
        let image = Image::link(&self.linkers, (code, None), info, digest)?;
        Ok(Image {
            tier: Tier::Baseline,
            ..image
        })
    }
}
