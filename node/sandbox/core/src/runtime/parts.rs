//! Gets the code of one binary: from the cache, from a server, or from the compiler.

use super::{Host, Runtime};
use crate::engine;
use crate::error::ImageError;
use crate::image::code_cache::Code;
use crate::image::compile::{self, Job, Need, Tier};
use crate::image::cost::{CompileCost, LITTLE_BYTES};
use crate::image::modules::SharedModule;
use crate::image::shared::{CodeKey, CodeRequest};
use crate::image::split::Split;
use bytes::Bytes;
use std::io::Read;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// What is compiled at once: a whole image, a module that images share, or the rest of an image.
#[derive(Clone)]
pub(super) struct Part {
    wasm: Bytes,
    /// Its name in the cache. That of a whole image is the digest of its binary before it was adapted.
    key: blake3::Hash,
    is_component: bool,
    /// It is nearly all data. Sending it to a server and back would be slower, and would displace engines from the server's cache.
    is_snapshot: bool,
}

impl Part {
    pub(super) fn new(wasm: &Bytes, key: blake3::Hash) -> Self {
        Self {
            wasm: wasm.clone(),
            key,
            is_component: wasmparser::Parser::is_component(wasm),
            is_snapshot: false,
        }
    }

    /// The rest of the image with this digest.
    pub(super) fn rest(split: &Split, digest: blake3::Hash) -> Self {
        Self {
            is_snapshot: split.rest_code_bytes <= LITTLE_BYTES,
            ..Self::new(&split.rest, rest_key(digest))
        }
    }
}

/// Converts between an image's digest and the key of its rest, which earlier releases must not take for the whole image.
pub(super) fn rest_key(digest: blake3::Hash) -> blake3::Hash {
    digest.as_bytes().map(|byte| !byte).into()
}

enum Fetched {
    Code(Code),
    Missing(CompileCost),
}

impl Runtime {
    /// Fetches or compiles a part, and stores its code.
    pub(super) async fn obtain(&self, part: &Part, need: Need) -> Result<Code, ImageError> {
        match self.fetch(part).await? {
            Fetched::Code(code) => Ok(code),
            Fetched::Missing(effort) => {
                let _turn = self.inner.compiling.turn(&self.tenant, effort).await;
                self.compile(part, effort, need).await
            }
        }
    }

    /// The same for a module that may be loaded or stored already.
    pub(super) async fn obtain_module(
        &self,
        part: &Part,
        need: Need,
    ) -> Result<Arc<SharedModule>, ImageError> {
        let (host, mut turn) = (&self.inner, None);
        let entry = host.modules.entry(part.key);
        loop {
            let mut loaded = entry.lock().await;
            if let Some(module) = Weak::upgrade(&loaded) {
                return Ok(module);
            }
            let fetched = match (host.find(part).await?, &turn) {
                (Some(code), _) => Fetched::Code(code),
                (None, None) => self.fetch(part).await?,
                (None, Some((effort, _))) => {
                    Fetched::Code(self.compile(part, *effort, need).await?)
                }
            };
            match fetched {
                Fetched::Code(code) => {
                    let module = SharedModule::new(part.key, code);
                    *loaded = Arc::downgrade(&module);
                    return Ok(module);
                }
                Fetched::Missing(effort) => {
                    // Other namespaces need this module too, and must not wait for this one's turn.
                    drop(loaded);
                    turn = Some((effort, host.compiling.turn(&self.tenant, effort).await));
                }
            }
        }
    }

    async fn compile(
        &self,
        part: &Part,
        effort: CompileCost,
        mut need: Need,
    ) -> Result<Code, ImageError> {
        let host = &self.inner;
        if host.threads.lanes().has_several_namespaces() {
            need = host
                .compiling
                .need_in_contention(&self.tenant, part.wasm.len(), need);
        }
        host.compile(part, effort, need).await
    }

    async fn fetch(&self, part: &Part) -> Result<Fetched, ImageError> {
        let (host, wasm) = (&self.inner, part.wasm.clone());
        if let Some(error) = host.refusals.of(&part.key) {
            return Err(error);
        }
        let remote = match self.source.as_ref().filter(|_| !part.is_snapshot) {
            Some(source) => Some((source, host.code_request(wasm.clone()).await?)),
            None => None,
        };
        // Before the estimate, which takes a tenth of a second for an interpreter.
        if let Some((source, request)) = remote.as_ref().filter(|_| wasm.len() > LITTLE_BYTES)
            && let Some(code) = host.adopt(source.find(request).await, part).await
        {
            return Ok(Fetched::Code(code));
        }
        let estimate = match part.is_snapshot {
            true => CompileCost::of_snapshot,
            false => CompileCost::of,
        };
        let effort = host.blocking(move || Ok(estimate(&wasm))).await?;
        let is_costly = matches!(effort, CompileCost::Some | CompileCost::Much);
        if let Some((source, request)) = remote.as_ref().filter(|_| is_costly)
            && let Some(code) = host.adopt(source.compile(request).await, part).await
        {
            return Ok(Fetched::Code(code));
        }
        Ok(Fetched::Missing(effort))
    }
}

impl Host {
    /// Runs blocking work outside the async threads.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ImageError> + Send + 'static,
    ) -> Result<T, ImageError> {
        match self.threads.handle().spawn_blocking(work).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => Err(ImageError::Compile {
                reason: "the compiler panicked on it".to_owned(),
            }),
            Err(_) => Err(shutting_down()),
        }
    }

    /// Loads a part's code from the cache.
    pub(super) async fn find(self: &Arc<Self>, part: &Part) -> Result<Option<Code>, ImageError> {
        let (host, part) = (Arc::clone(self), part.clone());
        self.blocking(move || {
            Ok(host
                .cache
                .find(&host.engine, &part.key, part.is_component, &host.tally))
        })
        .await
    }

    async fn code_request(&self, wasm: Bytes) -> Result<CodeRequest, ImageError> {
        let engine = self.cache.fingerprint;
        let request = move || {
            Ok(CodeRequest {
                key: CodeKey {
                    engine,
                    wasm: blake3::hash(&wasm),
                },
                cpu_features: engine::cpu_features(),
                wasm,
            })
        };
        self.blocking(request).await
    }

    /// Stores and loads code from a server.
    async fn adopt(self: &Arc<Self>, code: Option<Bytes>, part: &Part) -> Option<Code> {
        let (host, code, part) = (Arc::clone(self), code?, part.clone());
        let keep = move || host.keep(&part, &mut &code[..]);
        let warn = |error: &_| tracing::warn!(%error, "cannot use fetched code; compiling locally");
        let code = self.blocking(keep).await.inspect_err(warn).ok()?;
        self.tally.fetched.fetch_add(1, Ordering::Relaxed);
        Some(code)
    }

    /// The caller holds a turn.
    async fn compile(
        self: &Arc<Self>,
        part: &Part,
        effort: CompileCost,
        need: Need,
    ) -> Result<Code, ImageError> {
        let (host, key, part) = (Arc::clone(self), part.key, part.clone());
        let compile = move || {
            let job = Job {
                wasm: &part.wasm,
                component: part.is_component,
                effort,
                need,
                tier: Tier::Optimized,
                cpu_features: None,
            };
            host.tally.compiled.fetch_add(1, Ordering::Relaxed);
            let is_confined = host.confines_all || effort != CompileCost::Little;
            let compiler = host.compiler.as_ref().filter(|_| is_confined);
            host.keep(&part, &mut compile::compile(&host.engine, compiler, &job)?)
        };
        let compiled = self.blocking(compile).await;
        if let Err(error) = &compiled
            && effort != CompileCost::Little
        {
            self.refusals.note(key, error);
        }
        compiled
    }

    fn keep(&self, part: &Part, code: &mut dyn Read) -> Result<Code, ImageError> {
        let in_use = |key: &str| self.in_use(key);
        self.cache
            .keep(&self.engine, &part.key, code, part.is_component, &in_use)
    }

    /// Whether the part with this hexadecimal key is in use or being prepared.
    pub(super) fn in_use(&self, key: &str) -> bool {
        blake3::Hash::from_hex(key).is_ok_and(|key| {
            self.images.contains(&key)
                || self.images.contains(&rest_key(key))
                || self.modules.contains(&key)
        })
    }
}

fn shutting_down() -> ImageError {
    ImageError::Io {
        reason: "the node is shutting down".to_owned(),
    }
}
