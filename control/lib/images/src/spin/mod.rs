//! Spin applications in images, as `spin registry push` stores them, and unpacked:
//!
//! ```text
//! DIR/app.json       the locked application
//! DIR/wasm/DIGEST    components and their dependencies
//! DIR/files/ID/      the root directory of the component ID
//! ```

mod pack;
mod unpack;

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use euston_spin::{App, Component, Content};

pub(crate) use pack::layers;
pub(crate) use unpack::{Unpacker, convert_file_system};

const DATA_LAYER: &str = "application/vnd.wasm.content.layer.v1+data";
const ARCHIVE_LAYER: &str = "application/vnd.wasm.content.bundle.v1.tar+gzip";
const DESCRIPTION: &str = "app.json";

fn wasm_path(content: &Content) -> PathBuf {
    Path::new("wasm").join(content.digest.trim_start_matches("sha256:"))
}

fn files_path(component: &Component) -> PathBuf {
    Path::new("files").join(&component.id)
}

/// A component's binary, followed by those of its dependencies.
fn binaries(component: &Component) -> impl Iterator<Item = &Content> {
    let dependencies = component.parts().map(|d| &d.source);
    std::iter::once(&component.source).chain(dependencies)
}

/// An unpacked Spin application.
#[derive(Debug)]
pub struct SpinBundle {
    app: App,
    dir: PathBuf,
}

impl SpinBundle {
    pub(crate) fn open(dir: PathBuf) -> io::Result<Self> {
        let app = App::from_json(&std::fs::read(dir.join(DESCRIPTION))?);
        let app = app.map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Self { app, dir })
    }

    /// The application.
    pub fn app(&self) -> &App {
        &self.app
    }

    /// Reads the binary of a component or dependency.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn read_wasm(&self, source: &Content) -> io::Result<Bytes> {
        std::fs::read(self.dir.join(wasm_path(source))).map(Bytes::from)
    }

    /// The size of a component's binary and its dependencies.
    pub fn wasm_bytes(&self, component: &Component) -> u64 {
        let files = binaries(component).map(|source| self.dir.join(wasm_path(source)));
        files
            .flat_map(std::fs::metadata)
            .map(|file| file.len())
            .sum()
    }

    /// The directory that is the component's `/`, if it has files. It must not be modified.
    pub fn files(&self, component: &Component) -> Option<PathBuf> {
        (!component.files.is_empty()).then(|| self.dir.join(files_path(component)))
    }
}
