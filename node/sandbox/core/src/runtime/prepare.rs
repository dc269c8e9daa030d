//! Turns a binary into an image: whole, or from parts that other images share.

use super::parts::{Part, rest_key};
use super::{Host, Runtime};
use crate::error::ImageError;
use crate::image::baseline::{self, Baseline};
use crate::image::code_cache::Code;
use crate::image::compile::Need;
use crate::image::cost::CompileCost;
use crate::image::inspect::ImageInfo;
use crate::image::modules::Imports;
use crate::image::split::{Split, split};
use crate::image::{Image, check, large_stack};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// The delay between an image's baseline code and the start of its optimisation, in which its pods start.
const OPTIMIZE_AFTER: Duration = Duration::from_secs(1);

#[allow(missing_docs, reason = "see the type")]
impl Runtime {
    pub async fn prepare(&self, wasm: Bytes) -> Result<Arc<Image>, ImageError> {
        let host = &self.inner;
        let digest = host.digest(wasm.clone()).await?;
        let preparing = host.images.entry(digest);
        let mut image = preparing.lock().await;
        if let Some(image) = image.upgrade() {
            return Ok(image);
        }
        // Only now: adapting a large module is slow, and after a reload, requests wait for an image that is loaded already.
        let (wasm, info) = host.admit(wasm).await?;
        let made = match host.find(&Part::new(&wasm, digest)).await? {
            Some(code) => Arc::new(host.link((code, None), wasm, info, digest).await?),
            None => {
                let split = host.split(wasm.clone()).await?;
                match self
                    .prepare_baseline(&wasm, &info, digest, split.clone())
                    .await
                {
                    Some(made) => made,
                    None => Arc::new(Box::pin(self.optimized(wasm, info, digest, split)).await?),
                }
            }
        };
        *image = Arc::downgrade(&made);
        Ok(made)
    }

    async fn optimized(
        &self,
        wasm: Bytes,
        info: ImageInfo,
        digest: blake3::Hash,
        split: Option<Arc<Split>>,
    ) -> Result<Image, ImageError> {
        let link = |code| self.inner.link(code, wasm.clone(), info.clone(), digest);
        if let Some(split) = split {
            let linked = async { link(self.obtain_parts(&split, digest, Need::Now).await?).await };
            match linked.await {
                done @ (Ok(_) | Err(ImageError::Io { .. })) => return done,
                // A part has lower limits than the whole, and an error should refer to the user's binary.
                Err(error) => {
                    tracing::warn!(%digest, %error, "cannot share an image's modules; compiling it whole")
                }
            }
        }
        link((
            self.obtain(&Part::new(&wasm, digest), Need::Now).await?,
            None,
        ))
        .await
    }

    async fn obtain_parts(
        &self,
        split: &Split,
        digest: blake3::Hash,
        need: Need,
    ) -> Result<(Code, Option<Imports>), ImageError> {
        let mut imports = Imports {
            modules: Vec::new(),
            memories: split.memories,
            cache: self.inner.cache.clone(),
        };
        for one in &split.modules {
            let module = self
                .obtain_module(&Part::new(&one.wasm, one.key), need)
                .await?;
            imports.modules.push((one.import.clone(), module));
        }
        let rest = Part::rest(split, digest);
        let code = match self.inner.find(&rest).await? {
            Some(code) => code,
            None => self.obtain(&rest, need).await?,
        };
        Ok((code, Some(imports)))
    }

    /// An image with baseline code, which gets optimised code later. `None` if that does not apply or the compiler rejects it.
    async fn prepare_baseline(
        &self,
        wasm: &Bytes,
        info: &ImageInfo,
        digest: blake3::Hash,
        split: Option<Arc<Split>>,
    ) -> Option<Arc<Image>> {
        let host = &self.inner;
        host.baseline.as_ref()?;
        let uncompiled = match split.clone() {
            Some(split) => host.uncompiled_bytes(split).await.ok()?,
            None => wasm.len(),
        };
        if uncompiled < baseline::WASM_BYTES_MIN || host.refusals.of(&digest).is_some() {
            return None;
        }
        let _turn = host.compiling.turn(&self.tenant, CompileCost::Some).await;
        let (owned, binary, described) = (Arc::clone(host), wasm.clone(), info.clone());
        let compile = move || {
            let (compiler, in_use) = (owned.compiler.as_ref(), |digest: &str| owned.in_use(digest));
            let image = |baseline: &Baseline| {
                baseline.image(compiler, (digest, &binary, described), &in_use)
            };
            owned.baseline.as_ref().map(image).transpose()
        };
        let log = |error: &_| tracing::debug!(%error, "the baseline compiler rejects an image");
        let image = Arc::new(host.blocking(compile).await.inspect_err(log).ok()??);
        let (weak, source, tenant) = (
            Arc::downgrade(host),
            self.source.clone(),
            self.tenant.clone(),
        );
        let (waiting, wasm, info) = (Arc::downgrade(&image), wasm.clone(), info.clone());
        host.spawn(async move {
            tokio::time::sleep(OPTIMIZE_AFTER).await;
            let Some(inner) = weak.upgrade().filter(|_| waiting.strong_count() > 0) else {
                return;
            };
            let runtime = Self { inner, source, tenant };
            let optimized = runtime.optimized(wasm, info, digest, split).await;
            match (optimized, waiting.upgrade()) {
                (Ok(optimized), Some(image)) => image.switch_to(optimized),
                (Ok(_), None) => {}
                (Err(error), _) => tracing::warn!(%digest, %error, "an image has only baseline code, which servers do not run"),
            }
        });
        Some(image)
    }

    pub async fn compile_ahead(&self, wasm: Bytes) -> Result<(), ImageError> {
        let digest = self.inner.digest(wasm.clone()).await?;
        let (wasm, _) = self.inner.admit(wasm).await?;
        let preparing = self.inner.images.entry(digest);
        // Concurrent calls for this image wait.
        let image = preparing.lock().await;
        let host = Arc::clone(&self.inner);
        let lacks = move || Ok(host.code_bytes(digest) == 0 && host.cache.has_ample_room());
        if image.strong_count() > 0 || !self.inner.blocking(lacks).await? {
            return Ok(());
        }
        match self.inner.split(wasm.clone()).await? {
            Some(split) => Box::pin(self.obtain_parts(&split, digest, Need::Later))
                .await
                .map(drop),
            None => self
                .obtain(&Part::new(&wasm, digest), Need::Later)
                .await
                .map(drop),
        }
    }

    pub fn code_bytes(&self, digest: &str) -> u64 {
        blake3::Hash::from_hex(digest).map_or(0, |digest| self.inner.code_bytes(digest))
    }

    pub fn forget(&self, digest: &str) {
        if let Ok(hash) = blake3::Hash::from_hex(digest)
            && !self.inner.in_use(digest)
        {
            self.inner.cache.forget(&hash);
            self.inner.cache.forget(&rest_key(hash));
        }
    }
}

impl Host {
    async fn link(
        self: &Arc<Self>,
        (code, imports): (Code, Option<Imports>),
        wasm: Bytes,
        info: ImageInfo,
        digest: blake3::Hash,
    ) -> Result<Image, ImageError> {
        let (host, key) = (
            Arc::clone(self),
            imports.as_ref().map_or(digest, |_| rest_key(digest)),
        );
        self.blocking(move || match large_stack::applies(&wasm, &info) {
            true => host
                .large_stack
                .image(&host.cache, (key, imports), info, digest),
            false => Image::link(&host.linkers, (code, imports), info, digest),
        })
        .await
    }

    async fn digest(&self, wasm: Bytes) -> Result<blake3::Hash, ImageError> {
        self.blocking(move || Ok(blake3::hash(&wasm))).await
    }

    /// The form in which a binary is compiled, and its description.
    async fn admit(&self, wasm: Bytes) -> Result<(Bytes, ImageInfo), ImageError> {
        self.blocking(move || check::admit(wasm)).await
    }

    async fn split(&self, wasm: Bytes) -> Result<Option<Arc<Split>>, ImageError> {
        self.blocking(move || Ok(split(&wasm).map(Arc::new))).await
    }

    /// The size of the modules that have no code on this node.
    async fn uncompiled_bytes(&self, split: Arc<Split>) -> Result<usize, ImageError> {
        let cache = self.cache.clone();
        self.blocking(move || {
            let missing = split
                .modules
                .iter()
                .filter(|one| cache.bytes(&one.key) == 0);
            Ok(missing.map(|one| one.wasm.len()).sum())
        })
        .await
    }

    /// Without the modules that the image shares.
    fn code_bytes(&self, digest: blake3::Hash) -> u64 {
        self.cache.bytes(&digest) + self.cache.bytes(&rest_key(digest))
    }
}
