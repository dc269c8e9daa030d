//! The implementation of `euston-sandbox`, which re-exports it. This crate is optimised for speed.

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
mod process;
mod runtime;
mod spec;
mod state;
mod tally;
mod trace;
mod trap;
mod trim;
mod window;

/// What `euston-sandbox` makes its `Runtime` from, and what the test of the linker needs.
#[doc(hidden)]
pub mod internal {
    pub use crate::host::rare::RareBindings;
    pub use crate::host::{Linkers, imports_of, providers};
    pub use crate::image::adapt::release_candidates;
    pub use crate::runtime::{Purpose, Runtime};
}

pub use self::http::body::{Body, BoxError, empty, full};
pub use self::http::buffered::Gateway;
#[doc(hidden)]
pub use self::http::gate::Probe;
#[doc(hidden)]
pub use self::http::resident::PeerAddress;
pub use self::http::resident::ResidentSpec;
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
#[doc(hidden)]
pub use host::unix::Sharing;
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
pub use runtime::RuntimeConfig;
pub use spec::{
    ContainerSpec, Echo, Entry, Exec, Input, LogLevel, OutboundHttp, OutboundOptions, Output,
    Permission, Queue, Reuse, Settings, SharedEnv, StdStream,
};
pub use tally::{Outcome, RuntimeUsage};
pub use trace::{RequestSpan, Traced};
pub use window::{Recent, Window};
