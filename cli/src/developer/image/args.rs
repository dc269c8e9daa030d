//! The subcommands of `euston image`.

use std::path::PathBuf;

use clap::Subcommand;

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum ImageCommand {
    /// Push a .wasm file, a built project or a static site, as in: euston image push app.wasm app:v1
    Push {
        /// Wasm binary; euston.toml, spin.toml or its directory; or a directory with an index.html
        file: PathBuf,
        /// Image reference to push to
        #[arg(value_name = "NAME:TAG")]
        name: String,
        /// First run the build of the project's euston.toml
        #[arg(long)]
        build: bool,
    },
    /// List the project's files that its image gets, and those that it leaves out. Runs no build
    Files {
        /// An euston.toml or its directory, or a directory with an index.html
        #[arg(default_value = ".")]
        path: PathBuf,
    },
    /// List the images, including untagged ones
    List,
    /// Show an image's type, capabilities, imports, exports, size and digest
    Inspect {
        /// NAME:TAG or NAME@DIGEST, with a host for an external registry (uses the credentials of `docker login`); or a
        /// .wasm file or a Spin project
        #[arg(value_name = "NAME:TAG|FILE")]
        name: String,
    },
    /// Delete a tag, and its blobs if no other image refers to them
    Delete {
        /// NAME:TAG or NAME@DIGEST
        #[arg(value_name = "NAME:TAG")]
        name: String,
    },
    /// Delete the untagged images that no workload, revision or standby uses
    Prune {
        /// Repositories to prune [default: all in which you may delete]
        #[arg(value_name = "NAME")]
        repositories: Vec<String>,
        /// Only print what would be deleted
        #[arg(long)]
        dry_run: bool,
    },
}
