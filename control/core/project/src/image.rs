//! The table `[image]`: execution parameters, as in the OCI image configuration.

use std::collections::BTreeMap;

use crate::reader::{Invalid, Reader};
use crate::values;

/// Where a program without a directory is installed. It is in the default `PATH`.
const BIN: &str = "/usr/local/bin";

/// The defaults that an image gives its containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImageConfig {
    /// Replaced by a container's `command`.
    pub entrypoint: Vec<String>,
    /// Follows the entrypoint. Replaced by a container's `args`.
    pub cmd: Vec<String>,
    /// Absolute.
    pub working_dir: Option<String>,
    /// Variables that a container does not set.
    pub env: BTreeMap<String, String>,
}

impl ImageConfig {
    pub(crate) fn read(keys: &mut Reader) -> Result<Self, Invalid> {
        let absolute = |text: &str| match text.starts_with('/') {
            true => Ok(resolve("/", text)),
            false => Err("expected an absolute path".to_owned()),
        };
        Ok(Self {
            entrypoint: keys.list("image.entrypoint", |word| Ok(word.to_owned()))?,
            cmd: keys.list("image.cmd", |word| Ok(word.to_owned()))?,
            working_dir: keys.string("image.working-dir", absolute)?,
            env: BTreeMap::from_iter(keys.entries("image.env", values::env)?),
        })
    }

    pub(crate) fn check_combinations(&self, keys: &mut Reader) -> Result<(), Invalid> {
        for key in ["image.entrypoint", "image.cmd"] {
            let why = "the first word is the program's path in the image, such as /server; there is no shell";
            keys.require(key, self.first_word().is_none_or(names_program), why)?;
        }
        Ok(())
    }

    pub(crate) fn first_word(&self) -> Option<&str> {
        let first = self.entrypoint.first().or(self.cmd.first());
        first.map(String::as_str)
    }

    /// The absolute path of the file that the command line starts, if there is one.
    pub fn program_path(&self) -> Option<String> {
        let word = self.first_word()?;
        let directory = match word.contains('/') {
            true => self.working_dir.as_deref().unwrap_or("/"),
            false => BIN,
        };
        Some(resolve(directory, word))
    }
}

/// False for flags, directories and shells.
pub(crate) fn names_program(word: &str) -> bool {
    let name = word.rsplit('/').next().unwrap_or(word);
    !word.starts_with('-')
        && !word.contains(char::is_whitespace)
        && !["", ".", "..", "sh", "ash", "bash"].contains(&name)
}

/// The absolute form of `path` without `.` and `..`, which stops at the root.
pub(crate) fn resolve(directory: &str, path: &str) -> String {
    let directory = if path.starts_with('/') { "" } else { directory };
    let mut names = Vec::new();
    for name in directory.split('/').chain(path.split('/')) {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            _ => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}
