//! `euston event`: the [`command`], its subcommands for a [`backlog`], and its [`client`].

mod backlog;
mod client;
mod command;

pub(crate) use command::{EventArgs, run};
