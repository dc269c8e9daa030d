//! Brokers, Triggers, PingSources and `wasmcloud:messaging`.

mod knative;
pub mod messaging;
mod sdks;
mod teams;
