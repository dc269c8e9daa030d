//! The format of `euston.toml`; see docs/reference/euston-toml.md. No I/O.
//!
//! - `file` lists the keys, and `reader` reads them with their line numbers.
//! - [`values`] parses the values that keys share with the flags of `euston deploy`.
//! - `spin` reads the name and the build commands of a `spin.toml`.

mod file;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod reader;
mod spin;
pub mod values;

pub use file::File;
pub use reader::Invalid;
pub use spin::{ComponentBuild, SpinManifest};
