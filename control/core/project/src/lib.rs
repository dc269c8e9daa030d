//! The format of `euston.toml`; see docs/reference/euston-toml.md. No I/O.
//!
//! - `settings`, `file`, `content`, `image`, `packages`, `sandbox`, `commands` and `events` list the keys, and `reader` reads them with their line numbers.
//! - `edition` has the defaults that depend on the edition.
//! - [`values`] parses the values that keys share with the flags of `euston deploy`.
//! - `env_file` parses the files of `env-files`.
//! - `dockerfile` reads what `euston init` carries over from a Dockerfile.
//! - `migrations` decides what runs from a directory of SQL migrations.
//! - `spin` reads the name and the build commands of a `spin.toml`.

mod commands;
mod content;
#[doc(hidden)]
pub mod dockerfile;
mod edition;
#[doc(hidden)]
pub mod env_file;
mod events;
mod file;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod gateway;
mod image;
#[doc(hidden)]
pub mod migrations;
mod packages;
mod protocol;
mod reader;
mod sandbox;
mod settings;
mod spin;
mod sqlite_files;
pub mod values;

#[doc(hidden)]
pub mod internal {
    use std::collections::BTreeMap;

    use crate::Invalid;
    pub use crate::dockerfile::details::{BuildStep, Definition, Details, Product};
    pub use crate::dockerfile::go_build::GoProgram;
    use crate::dockerfile::{self, Dockerfile, Entry};

    /// As [`Dockerfile::parse`], with the details that `euston init` needs.
    pub fn read_dockerfile(
        text: &str,
        entries: &BTreeMap<String, Entry>,
    ) -> Result<(Dockerfile, Details), Invalid> {
        dockerfile::read(text, entries)
    }
}

pub use commands::{ReleaseCommand, Worker};
pub use content::{Adapter, Site};
pub use edition::{Defaults, Edition};
pub use events::{Events, Schedule, Subscription};
pub use file::File;
pub use gateway::Gateway;
pub use image::ImageConfig;
#[doc(hidden)]
pub use packages::Packages;
pub use protocol::Protocol;
pub use reader::Invalid;
pub use sandbox::{Mode, Sandbox};
pub use settings::Settings;
pub use spin::{ComponentBuild, SpinManifest};
