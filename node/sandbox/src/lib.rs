//! Wasm sandboxes on wasmtime, independent of Kubernetes.
//!
//! Typical use:
//!
//! 1. [`Runtime::new`] sizes the engine for this machine ([`PoolPlan`]).
//! 2. [`Runtime::prepare`] turns the bytes of a `.wasm` file into an [`Image`]: inspected, compiled
//!    once, cached on disk, mapped, and linked. Nothing is compiled after that. Long compilations
//!    run in another process ([`Compiler`]).
//! 3. [`Runtime::start`] makes a [`Container`] from an image and a [`ContainerSpec`].
//! 4. An HTTP container serves [`Container::handle`], in a new sandbox per request or in one that
//!    is reused within limits ([`Reuse`]). A command runs until it exits, and [`Container::exec`]
//!    runs another one beside it. [`Container::wait`] returns the exit status.
//!
//! Host services are supplied through small traits: [`Output`] (stdout, stderr and logging),
//! [`OutboundHttp`] (outgoing requests), [`sockets::Sockets`], [`Settings`] (`wasi:config`) and
//! [`KeyValue`] (`wasi:keyvalue`), and through [`Extensions`]. Files, memory and CPU time are
//! granted by the spec and limited here.
//!
//! Guests run on dedicated threads ([`Runtime::threads`]), so that a spinning guest does not block the
//! node's tasks. Containers share them by weight, and no namespace
//! can take all sandboxes.
//!
//! The implementation is in `euston-sandbox-core`, which is optimised for speed. This crate is optimised for size, and compiles
//! the bindings that few guests use.

mod runtime;

pub use euston_sandbox_core::*;
pub use runtime::Runtime;
