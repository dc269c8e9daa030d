//! Flags and helpers that commands of several kinds share.

// First, because it defines macros for the others.
#[macro_use]
pub(crate) mod terminal;

pub(crate) mod acme;
pub(crate) mod cluster;
pub(crate) mod destination;
pub(crate) mod download;
pub(crate) mod executor;
pub(crate) mod global;
pub(crate) mod kubeconfig_file;
pub(crate) mod logging;
pub(crate) mod output;
pub(crate) mod parse;
pub(crate) mod partial_file;
pub(crate) mod proxy;
pub(crate) mod retries;
pub(crate) mod sessions;
pub(crate) mod signals;
pub(crate) mod streaming;
pub(crate) mod unreachable;
pub(crate) mod version;
