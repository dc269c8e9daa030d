//! Recognises, creates and builds projects, without a cluster. See README.md.
//!
//! Only the `euston` command uses this crate, and its API is not stable.
#![doc(hidden)]

pub mod adapter;
pub mod cache;
mod credentials;
mod docker;
pub mod files;
mod go;
mod handler;
pub mod init;
pub mod language;
pub mod languages;
mod launch;
pub mod project;
mod python;
pub mod run;
mod rust;
pub mod server_code;
mod shell;
mod site;
pub mod template;
mod tokio;
pub mod toolchain;
mod tree;
mod typescript;

#[cfg(any(test, feature = "fuzzing"))]
pub use init::fuzz;
