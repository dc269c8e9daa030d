//! Runs Cargo with a private lock file, patch table and target directory.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Error, Result};
use crate::json::{self, Json};
use crate::system::{self, output};
use crate::version::Version;

pub const TARGET: &str = "wasm32-wasip2";
const OLDEST_RUST: Version = Version(1, 95, 0);

pub struct Cargo {
    directory: PathBuf,
    target_directory: PathBuf,
    pub lock: PathBuf,
    /// A configuration file.
    pub patches: PathBuf,
    is_lockfile_path_unstable: bool,
}

impl Cargo {
    /// Cargo runs in `directory`, and writes to `state`.
    pub fn new(directory: &Path, state: &Path) -> Result<Self> {
        system::read(&directory.join("Cargo.toml"))?;
        let print = |flag| output(Command::new("cargo").arg(flag).current_dir(directory));
        let found = print("--version")?
            .split_whitespace()
            .find_map(Version::parse);
        let found = found.ok_or(Error::Output("cargo --version"))?;
        if found < OLDEST_RUST {
            return Err(Error::OldRust {
                found,
                oldest: OLDEST_RUST,
            });
        }
        let shared = env::var_os("CARGO_TARGET_DIR").map(|path| Path::new(&path).join("euston"));
        Ok(Self {
            directory: directory.to_owned(),
            target_directory: shared.unwrap_or_else(|| state.join("target")),
            lock: state.join("Cargo.lock"),
            patches: state.join("patches.toml"),
            is_lockfile_path_unstable: print("-Zhelp")?.contains("lockfile-path"),
        })
    }

    pub fn command(&self, name: &str) -> Command {
        let mut command = Command::new("cargo");
        command.arg(name).current_dir(&self.directory);
        command.env("CARGO_TARGET_DIR", &self.target_directory);
        let lock = json::quote(&self.lock.to_string_lossy());
        command.arg(format!("--config=resolver.lockfile-path={lock}"));
        command.arg("--config").arg(&self.patches);
        if self.is_lockfile_path_unstable {
            // Only Cargo may see this value, or build scripts would enable nightly features.
            command.env("RUSTC_BOOTSTRAP", "1").arg("-Zlockfile-path");
            let original = json::quote(&env::var("RUSTC_BOOTSTRAP").unwrap_or("0".into()));
            command.arg(format!("--config=env.RUSTC_BOOTSTRAP.value={original}"));
            command.arg("--config=env.RUSTC_BOOTSTRAP.force=true");
        }
        command
    }

    /// The metadata of the workspace's own packages, which needs no lock file.
    pub fn members(&self) -> Result<Json> {
        metadata(
            Command::new("cargo")
                .args(["metadata", "--no-deps"])
                .current_dir(&self.directory),
        )
    }

    /// The metadata of all packages, with these features.
    pub fn packages(&self, features: &str) -> Result<Json> {
        metadata(self.command("metadata").args([
            "-q",
            "--filter-platform",
            TARGET,
            "--features",
            features,
        ]))
    }
}

fn metadata(command: &mut Command) -> Result<Json> {
    json::parse(&output(command.arg("--format-version=1"))?).ok_or(Error::Output("cargo metadata"))
}
