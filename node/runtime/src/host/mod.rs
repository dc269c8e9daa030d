//! Connects a sandbox's host interfaces to the cluster. `euston_sandbox` and `euston_network` do not depend on each other.
//!
//! | Module | Provides |
//! | --- | --- |
//! | [`resources`] | What the components and triggers of one container share |
//! | [`outbound`], [`trust`] | Outgoing HTTP requests, and private CAs |
//! | [`json_client`] | Requests to libSQL and LLM servers |
//! | [`localhost`] | The hint for a failed call to `localhost` |
//! | [`sockets`] | `wasi:sockets` |
//! | [`keyvalue`], [`bucket_client`] | `wasi:keyvalue`, and its requests to the API server |
//! | [`data_log`] | Requests to the servers for replicated databases and blobs |
//! | [`blobs`] | `wasi:blobstore` on the data log |
//! | [`messaging`] | `wasmcloud:messaging` |
//! | [`sqlite`] | Replicated SQLite databases |
//! | [`trace`] | Spans for store calls |

pub(crate) mod blobs;
pub(crate) mod bucket_client;
pub(crate) mod data_log;
pub(crate) mod hints;
pub(crate) mod json_client;
pub(crate) mod keyvalue;
pub(crate) mod messaging;
pub(crate) mod outbound;
pub(crate) mod resources;
mod sockets;
mod sqlite;
pub(crate) mod trace;
pub(crate) mod trust;
