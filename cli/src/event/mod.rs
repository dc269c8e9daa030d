//! `euston event`: the [`command`] and its [`client`].

mod client;
mod command;

pub(crate) use command::{EventArgs, run};
