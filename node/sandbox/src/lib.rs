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
//! Guests run on dedicated threads ([`cpu::threads`]), so that a spinning guest does not block the
//! node's tasks. Containers share them by weight ([`cpu`]), and no namespace
//! can take all sandboxes ([`pool`]).

mod admission;
mod advice;
mod command;
mod compat;
mod component;
mod container;
mod cpu;
mod engine;
mod error;
mod exit;
mod host;
mod http;
mod image;
mod limits;
mod message;
mod plan;
mod pool;
mod runtime;
mod spec;
mod state;
mod tally;
mod trace;
mod trap;
mod trim;
mod window;

pub use self::http::body::{Body, BoxError, empty, full};
pub use self::http::buffered::Gateway;
#[doc(hidden)]
pub use self::http::gate::Probe;
#[doc(hidden)]
pub use self::http::serve::HandlerStart;
pub use compat::*;
pub use component::Component;
pub use container::{Container, Usage};
pub use cpu::account::Paused;
pub use error::{HandleError, ImageError, OutboundError, ResizeError, SandboxError, StartError};
pub use exit::{Exit, ExitReason};
pub use host::blobstore::{BlobContent, BlobInfo, BlobName, BlobStorage, BlobUpload, Blobstore};
pub use host::keyvalue::{KeyValue, KeyValueError, Swapped, Versioned};
pub use host::mount::{HostDir, LazyPopulator, Mount};
pub use host::services::Extensions;
#[doc(hidden)]
pub use host::space;
pub use host::{databases, llm, messaging, sockets};
pub use image::check::{check, unsupported_imports};
pub use image::compiler::{Compiler, compile_for_parent};
pub use image::compose::{Dependency, Inherit, compose, compose_middleware};
pub use image::handlers::Message;
pub use image::inspect::{ImageInfo, ImageKind, inspect};
pub use image::shared::{CodeKey, CodeRequest, CodeSource, CodeStore, StoredCode};
pub use image::{Entries, Image};
#[doc(hidden)]
pub use limits::Reservation;
pub use plan::PoolPlan;
pub use runtime::{Runtime, RuntimeConfig};
pub use spec::{
    ContainerSpec, Entry, Exec, Input, LogLevel, OutboundHttp, OutboundOptions, Output, Permission,
    Queue, Reuse, Settings, SharedEnv, StdStream,
};
pub use tally::{Outcome, RuntimeUsage};
pub use trace::{RequestSpan, Traced};
pub use window::{Recent, Window};
