//! History in a store: [`recording`] it, reading a [`past`] content, and bounding it.
//!
//! A [`survey`] lists what is kept. A [`plan`] decides the [`steps`] that keep one database within its budget, and [`shares`] decide
//! which namespace gives way when a server's [`disk`] fills.

pub(crate) mod disk;
pub(crate) mod past;
pub(crate) mod plan;
pub(crate) mod recording;
pub(crate) mod shares;
#[cfg(test)]
mod simulation;
pub(crate) mod steps;
pub(crate) mod survey;
