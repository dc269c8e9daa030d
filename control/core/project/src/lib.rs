//! The format of `euston.toml`; see docs/reference/euston-toml.md. No I/O.
//!
//! - `file` and `events` list the keys, and `reader` reads them with their line numbers.
//! - [`values`] parses the values that keys share with the flags of `euston deploy`.
//! - `spin` reads the name and the build commands of a `spin.toml`.

mod events;
mod file;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod reader;
mod spin;
pub mod values;

pub use events::{Events, Schedule, Subscription};
pub use file::File;
pub use reader::Invalid;
pub use spin::{ComponentBuild, SpinManifest};
