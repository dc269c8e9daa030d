//! Cluster time: a calendar that one wrong clock cannot move, and ages that exclude its jumps.
//!
//! A server dates and schedules by [`now`], and expires by [`age`]. In a process without a server, both follow the wall clock.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `process` | This process's timeline, and the machine's clocks |
//! | `agreement` | Which clock a server follows. Pure |
//! | `timeline` | The cluster time and its past steps. Pure |
//! | `offset` | Differences between clocks, and their majority. Pure |

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

mod agreement;
mod offset;
mod process;
#[cfg(test)]
mod sim;
mod timeline;

pub use agreement::{PATH, Reading, Vote};
pub use offset::{Offset, TOLERANCE, majority};
pub use process::{Saved, age, known_age, now, reading, recent_jump, save, start, synchronize};
pub use timeline::Timeline;
