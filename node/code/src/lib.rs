//! Native code that servers compile and sign for nodes, so that a cluster compiles a large image once.
//!
//! A node's [`CodeClient`] asks a server's [`CodeService`] for the code of a binary, and uploads the binary if there is none. It
//! accepts only code that the cluster's CA has signed. On any failure the node compiles by itself.

mod client;
mod memory;
mod peers;
mod service;
mod wire;

pub use client::CodeClient;
pub use peers::Peers;
pub use service::CodeService;
