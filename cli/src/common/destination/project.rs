//! Finds the `euston.toml` that applies to a command.

use std::path::{Path, PathBuf};

use euston_builder::project::{FILE, file_of};
use euston_machine::text_file;
use euston_project::{Edition, Settings};

/// The keys that apply to every command.
pub(super) struct Keys {
    pub(super) edition: Edition,
    pub(super) context: Option<String>,
    pub(super) namespace: Option<String>,
}

pub(super) struct ProjectFile {
    pub(super) path: PathBuf,
    /// Whether it belongs to the command's own path, and not to a directory around the current one.
    pub(super) is_direct: bool,
    /// Also true for an unusable file that may have such an edition.
    pub(super) directs_all_commands: bool,
    /// Or why the file is unusable.
    pub(super) keys: Result<Keys, String>,
}

impl ProjectFile {
    /// The file of `path`, or else the nearest one in or above the current directory.
    pub(super) fn find(path: &Path) -> Option<Self> {
        let exists = |file: &PathBuf| file.symlink_metadata().is_ok();
        let direct = file_of(path).filter(exists);
        let is_direct = direct.is_some();
        let path = direct.or_else(|| {
            let current = std::env::current_dir().ok()?;
            current.ancestors().map(|dir| dir.join(FILE)).find(exists)
        })?;
        Some(match text_file::read(&path) {
            Ok(text) => Self::parse(path, is_direct, &text),
            Err(error) => Self {
                path,
                is_direct,
                directs_all_commands: true,
                keys: Err(error.cause.to_string()),
            },
        })
    }

    pub(super) fn parse(path: PathBuf, is_direct: bool, text: &str) -> Self {
        let (directs_all_commands, keys) = match Settings::parse(text) {
            Ok(Settings { edition, base, .. }) => {
                let (context, namespace) = (base.context, base.namespace);
                (
                    edition.directs_all_commands(),
                    Ok(Keys {
                        edition,
                        context,
                        namespace,
                    }),
                )
            }
            Err(error) => (Edition::is_named_in(text), Err(error.to_string())),
        };
        Self {
            path,
            is_direct,
            directs_all_commands,
            keys,
        }
    }
}
