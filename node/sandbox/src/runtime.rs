//! The entry point, which adds the rarely used bindings to the runtime of `euston-sandbox-core`.

use std::sync::Arc;

use bytes::Bytes;
use euston_sandbox_core::internal::{self, Purpose, RareBindings};
use euston_sandbox_core::{
    CodeSource, Container, ContainerSpec, Extensions, Image, ImageError, PoolPlan, ResidentSpec,
    RuntimeConfig, RuntimeUsage, SandboxError, StartError,
};
use euston_shares::Tenant;
use tokio::runtime::Handle;

/// The sandbox host. Clones share everything; make one per process, since each reserves address
/// space for thousands of sandboxes. Its threads end when the last clone and the last container
/// are gone; dropping it never blocks.
#[derive(Clone)]
pub struct Runtime(internal::Runtime);

impl Runtime {
    /// Starts the engine and its threads. Blocks for some milliseconds.
    ///
    /// # Errors
    /// The cache directory cannot be used, or wasmtime or the system refuse. A machine that cannot
    /// give the address space for the planned pools gets smaller ones, which is logged.
    pub fn new(config: RuntimeConfig) -> Result<Self, SandboxError> {
        Self::for_purpose(config, Purpose::Trusted)
    }

    /// The same, but [`RuntimeConfig::compiler`] compiles cheap images too, so that no image can exploit the compiler in this process.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn for_untrusted_images(config: RuntimeConfig) -> Result<Self, SandboxError> {
        Self::for_purpose(config, Purpose::Untrusted)
    }

    /// As [`new`](Self::new), but a large image starts with code from wasmtime's baseline compiler, and switches when its optimised code is ready.
    /// Use it only for trusted images.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn for_development(config: RuntimeConfig) -> Result<Self, SandboxError> {
        Self::for_purpose(config, Purpose::Development)
    }

    fn for_purpose(config: RuntimeConfig, purpose: Purpose) -> Result<Self, SandboxError> {
        internal::Runtime::new(config, purpose, RareBindings::compile_here()).map(Self)
    }

    /// The same runtime, which asks `source` before it compiles anything expensive.
    #[must_use]
    pub fn with_code_source(&self, source: Arc<dyn CodeSource>) -> Self {
        Self(self.0.with_code_source(source))
    }

    /// The same runtime, whose compilations and containers count towards the share of `tenant`.
    #[doc(hidden)]
    #[must_use]
    pub fn for_tenant(&self, tenant: &Tenant) -> Self {
        Self(self.0.for_tenant(tenant))
    }

    /// Whether commands that start from now on get stacks for threads, from `euston:process/stacks`. They do by default. The setting
    /// applies to all clones of this runtime.
    pub fn set_guest_threads(&self, is_on: bool) {
        self.0.set_guest_threads(is_on);
    }

    /// Images whose code came from a [`CodeSource`].
    pub fn code_fetched(&self) -> u64 {
        self.0.code_fetched()
    }

    /// How the pools were sized, and why.
    pub fn plan(&self) -> &PoolPlan {
        self.0.plan()
    }

    /// The threads that run requests. Use them for tasks that mostly call guests: a call on the
    /// same thread needs no cross-thread wake-up.
    pub fn threads(&self) -> &Handle {
        self.0.threads()
    }

    /// A second pool of such threads, for floods of connections.
    #[doc(hidden)]
    pub fn overflow_threads(&self) -> &Handle {
        self.0.overflow_threads()
    }

    /// What all containers use, and what was done since the start.
    pub fn usage(&self) -> RuntimeUsage {
        self.0.usage()
    }

    /// Bytes that guests may still take before all of them together reach their budget.
    pub fn memory_available(&self) -> u64 {
        self.0.memory_available()
    }

    /// Makes an image of the bytes of a `.wasm` file. The first time it is compiled, on threads
    /// that serve no requests; then its code comes from memory or disk. Calls for the same bytes
    /// at the same time compile once. Keep the image for as long as it may be started.
    ///
    /// # Errors
    /// See [`ImageError`]; all but `Io` are about the bytes and will not go away.
    pub async fn prepare(&self, wasm: Bytes) -> Result<Arc<Image>, ImageError> {
        self.0.prepare(wasm).await
    }

    /// Compiles the bytes of a `.wasm` file ahead of use, at low priority. Does nothing if the code
    /// is cached or the cache is at least half full.
    ///
    /// # Errors
    /// As [`prepare`](Self::prepare).
    pub async fn compile_ahead(&self, wasm: Bytes) -> Result<(), ImageError> {
        self.0.compile_ahead(wasm).await
    }

    /// Bytes on disk of the compiled code of the binary with this digest ([`Image::digest`]); 0 if there is
    /// none.
    pub fn code_bytes(&self, digest: &str) -> u64 {
        self.0.code_bytes(digest)
    }

    /// Removes a binary's compiled code from disk, unless its image is in use. It is compiled again
    /// when it is next prepared.
    pub fn forget(&self, digest: &str) {
        self.0.forget(digest);
    }

    /// Starts a container. Returns once its sandbox is spawned; [`Container::wait`] reports a
    /// command's exit, even an immediate one.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(&self, spec: ContainerSpec) -> Result<Container, StartError> {
        self.start_with(spec, Extensions::default()).await
    }

    /// The same with backends for further host interfaces.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_with(
        &self,
        spec: ContainerSpec,
        extensions: Extensions,
    ) -> Result<Container, StartError> {
        self.start_components(vec![(spec, extensions)]).await
    }

    /// Starts a container of several handlers, each with its own environment, files and backends. They share the memory and
    /// CPU limits of the first, and stop together. [`Container::components`] reaches them.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_components(
        &self,
        components: Vec<(ContainerSpec, Extensions)>,
    ) -> Result<Container, StartError> {
        self.0.start_components(components).await
    }

    /// The same, with the settings that apply if the image [is resident](crate::ImageInfo::is_resident).
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_resident(
        &self,
        components: Vec<(ContainerSpec, Extensions)>,
        resident: ResidentSpec,
    ) -> Result<Container, StartError> {
        self.0.start_resident(components, resident)
    }
}
