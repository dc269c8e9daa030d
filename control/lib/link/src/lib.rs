//! Links: connections between two processes that are upgraded from HTTPS and carry frames.
//!
//! [`dial`] and [`accept`] open one, [`Framing`] delimits its frames, and [`read`] reads it and keeps it alive. Each protocol has
//! its own write queue, because their flow control differs. [`Lockstep`] needs none.

#[doc(hidden)]
pub mod buckets;
mod framing;
mod lockstep;
mod read;
mod upgrade;

pub use framing::Framing;
pub use lockstep::Lockstep;
pub use read::read;
pub use upgrade::{Connection, accept, dial};
