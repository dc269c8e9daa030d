//! Brokers, Triggers, PingSources and `wasmcloud:messaging`.

mod command;
mod knative;
pub mod messaging;
mod sdks;
pub(crate) mod support;
mod teams;
