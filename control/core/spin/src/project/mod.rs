//! Loads a built Spin project: a manifest and the files that it refers to.

mod directory;
mod loader;
pub(crate) mod manifest;
mod middleware;
mod mounts;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use self::directory::Directory;
use crate::app::App;
use crate::content::{Content, digest_of};
use crate::error::{Context, Result, fail};

/// The default name of a manifest.
pub const MANIFEST_FILE: &str = "spin.toml";

/// An application with its Wasm binaries and files.
#[derive(Debug, Clone)]
pub struct Project {
    /// The application.
    pub app: App,
    /// All contents that are not inline, by digest, except for pending downloads.
    pub blobs: BTreeMap<String, Bytes>,
    /// Sources that the caller must fetch and pass to [`Self::add_download`].
    pub downloads: Vec<Download>,
    /// The files and directories that the project depends on; some may not exist.
    pub inputs: Vec<PathBuf>,
    /// Probable mistakes that Spin also accepts. Callers report them.
    pub warnings: Vec<String>,
}

/// A Wasm binary that the manifest refers to by URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Download {
    /// The URL.
    pub url: String,
    /// The expected digest: `sha256:` and 64 lowercase hexadecimal digits.
    pub digest: String,
}

impl Project {
    /// Loads a manifest, or the `spin.toml` in a directory. Blocks.
    ///
    /// # Errors
    /// If the manifest is invalid or unsupported, a file is missing, or the files exceed 1 GiB in total.
    pub fn load(path: &Path) -> Result<Self> {
        Self::load_with(path, loader::utf8)
    }

    /// The same, with a decoder for the manifest's text.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn load_with(
        path: &Path,
        decode: fn(&[u8]) -> std::result::Result<String, String>,
    ) -> Result<Self> {
        let path = if path.is_dir() {
            &path.join(MANIFEST_FILE)
        } else {
            path
        };
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        let directory = Directory::open(parent.unwrap_or(Path::new(".")), false)?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        loader::load(directory, &name, decode).at(path.display())
    }

    /// Loads `/spin.toml` from an unpacked image, which must not change meanwhile. Absolute paths start at `root`, and
    /// a path or link that leaves it does not exist.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn load_confined(root: &Path) -> Result<Self> {
        loader::load(Directory::open(root, true)?, MANIFEST_FILE, loader::utf8).at(MANIFEST_FILE)
    }

    /// The bytes that the application refers to; `None` for a pending download.
    pub fn content(&self, content: &Content) -> Option<Bytes> {
        content
            .inline
            .as_ref()
            .or(self.blobs.get(&content.digest))
            .cloned()
    }

    /// Completes a download.
    ///
    /// # Errors
    /// If the data does not match the digest in the manifest.
    pub fn add_download(&mut self, download: &Download, data: Bytes) -> Result<()> {
        let Download { url, digest } = download;
        let actual = digest_of(&data);
        if actual != *digest {
            fail!("{url} has the digest {actual}, but the manifest expects {digest}");
        }
        self.downloads.retain(|pending| pending.digest != actual);
        self.blobs.insert(actual, data);
        Ok(())
    }
}
