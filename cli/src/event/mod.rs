//! `euston event`, and the routes behind it.

mod access;
mod client;
mod command;
mod operation;
mod protocol;
mod service;

pub(crate) use command::{EventArgs, run};
pub(crate) use service::router;
