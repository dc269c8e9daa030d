//! Subjects and frames of `wasmcloud:messaging`.

/// From a node to the dispatcher.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FromNode {}

/// From the dispatcher to a node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ToNode {}
