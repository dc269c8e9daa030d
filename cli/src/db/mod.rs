//! Replicated databases as users see them: `euston db`, and the servers' parts between the API and the data log.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | [`command`], [`file`], [`client`] | `euston db`, its SQLite files, and its requests |
//! | [`service`], [`forward`] | The routes behind it, and the choice of a node for SQL |
//! | [`catalog`] | Authorization, admission and limits for the data log |
//! | [`controller`], [`plan`] | The status and deletion of Database objects |
//! | [`protocol`], [`limits`] | What these share |

mod catalog;
pub(crate) mod client;
mod command;
pub(crate) mod controller;
mod file;
mod forward;
mod limits;
mod plan;
mod protocol;
mod service;

pub(crate) use catalog::ApiCatalog;
pub(crate) use command::{DbArgs, run};
pub(crate) use service::router;
