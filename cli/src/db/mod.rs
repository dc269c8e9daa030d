//! `euston db`: the [`command`], its SQLite [`file`]s, and its [`client`].

pub(crate) mod client;
mod command;
mod file;

pub(crate) use command::{DbArgs, run};
