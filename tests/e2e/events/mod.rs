//! Brokers, Triggers, PingSources and `wasmcloud:messaging`.

mod knative;
pub mod messaging;
mod pace;
mod releases;
mod sdks;
mod teams;
mod transactions;
