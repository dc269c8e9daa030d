//! `euston db`: the [`command`], its SQLite [`file`]s, and its [`client`].

pub(crate) mod check;
pub(crate) mod client;
mod command;
mod deletion;
mod dump;
mod file;
pub(crate) mod history;
mod list;
pub(crate) mod migrations;
mod quotes;
mod restore;
mod session;
mod transfer;

pub(crate) use command::{DbArgs, run};
