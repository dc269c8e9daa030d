//! The limits that the operating system sets for this process.

pub mod descriptors;
pub mod resources;
