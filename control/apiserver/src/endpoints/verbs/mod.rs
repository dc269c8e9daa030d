//! The HTTP handlers of the verbs, generic over kinds.

pub mod apply;
pub mod list;
pub mod patch;
pub mod review;
pub mod selection;
pub mod watch;
pub mod write;
