//! Unpacks a Spin application from its layers, or from a file system with `/spin.toml`.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use euston_spin::{App, Content, MANIFEST_FILE, Project};
use parking_lot::Mutex;

use super::{ARCHIVE_LAYER, DESCRIPTION, binaries, files_path, wasm_path};
use crate::bundle::{self, WASM_BYTES_MAX};
use crate::config::RunConfig;
use crate::layout::{Descriptor, LayoutError};
use crate::rootfs::tree::{FileId, Node};
use crate::rootfs::{self, Builder, UnpackError, archive};
use crate::{Algorithm, Hasher};

fn invalid(error: impl std::fmt::Display) -> UnpackError {
    UnpackError::Invalid(format!("its Spin application cannot be used: {error}"))
}

/// Every content that the application refers to, with its path in the unpacked directory.
fn contents(app: &App) -> impl Iterator<Item = (PathBuf, &Content)> {
    app.components.iter().flat_map(|component| {
        let dir = files_path(component);
        let files = component
            .files
            .iter()
            .map(move |file| (dir.join(&file.path), &file.content));
        binaries(component)
            .map(|source| (wasm_path(source), source))
            .chain(files)
    })
}

/// Collects contents by digest, then writes them where the description says.
pub(crate) struct Unpacker {
    app: App,
    bundle_dir: PathBuf,
    builder: Builder,
    stored: HashMap<String, FileId>,
}

impl Unpacker {
    pub(crate) fn new(description: &[u8], bundle_dir: &Path) -> Result<Self, UnpackError> {
        let app = App::from_json(description).map_err(invalid)?;
        let mut builder = Builder::new_in(bundle_dir)?;
        let file = builder.store(&mut &description[..], None)?;
        builder.tree.add(Path::new(DESCRIPTION), Node::File(file))?;
        Ok(Self {
            app,
            bundle_dir: bundle_dir.to_owned(),
            builder,
            stored: HashMap::new(),
        })
    }

    /// The layers to pass to [`Self::add`].
    pub(crate) fn needed(&self, layers: &[Descriptor]) -> Vec<Descriptor> {
        let external = contents(&self.app).filter(|(_, content)| content.inline.is_none());
        let mut digests: HashSet<_> = external.map(|(_, content)| &content.digest).collect();
        let needed = |layer: &&Descriptor| {
            layer.media_type == ARCHIVE_LAYER || digests.remove(&layer.digest.to_string())
        };
        layers.iter().filter(needed).cloned().collect()
    }

    pub(crate) fn add(
        &mut self,
        layer: &Descriptor,
        content: &mut dyn Read,
    ) -> Result<(), UnpackError> {
        if layer.media_type != ARCHIVE_LAYER {
            let file = self.builder.store(content, None)?;
            self.stored.insert(layer.digest.to_string(), file);
            return Ok(());
        }
        // The description refers to the files of an archive by digest, not by name.
        let store = |content: &mut dyn Read, _| {
            let file = self.builder.store(content, None)?;
            let mut hasher = Hasher::new(Algorithm::Sha256);
            let mut written =
                fs::File::open(self.builder.path(file)).map_err(UnpackError::Write)?;
            rootfs::copy(&mut written, &mut hasher)?;
            self.stored.insert(hasher.finish().to_string(), file);
            Ok(file)
        };
        archive::read(content, archive::LAYER_BYTES_MAX, store).map(drop)
    }

    pub(crate) fn finish(mut self) -> Result<(), UnpackError> {
        for (path, content) in contents(&self.app) {
            let file = match (&content.inline, self.stored.get(&content.digest)) {
                (Some(inline), _) => self.builder.store(&mut &inline[..], None)?,
                (None, Some(file)) => *file,
                (None, None) => {
                    let problem = format!("({}) is in none of its layers", content.digest);
                    return Err(UnpackError::entry(&path, problem));
                }
            };
            self.builder.tree.add(&path, Node::File(file))?;
        }
        let dir = self.bundle_dir.join(bundle::SPIN);
        self.builder.write(&dir)?;
        let spin = super::SpinBundle { app: self.app, dir };
        if spin
            .app
            .components
            .iter()
            .any(|c| spin.wasm_bytes(c) > WASM_BYTES_MAX)
        {
            return Err(LayoutError::TooLarge(WASM_BYTES_MAX).into());
        }
        Ok(())
    }
}

/// If the bundle's file system has `/spin.toml` and its entrypoint names no other file, replaces the
/// file system with the application.
pub(crate) fn convert_file_system(
    bundle_dir: &Path,
    config: &RunConfig,
) -> Result<(), UnpackError> {
    /// A loaded project is held in memory, up to 1 GiB.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let (root, search) = (
        bundle_dir.join(bundle::ROOT),
        config.search_path(None, None),
    );
    let find = |word: &String| bundle::find_file(&root, word, &search);
    let Some(manifest) = find(&format!("/{MANIFEST_FILE}")) else {
        return Ok(());
    };
    let entrypoint = config.command_line(&[], &[]).first().and_then(find);
    if entrypoint.is_some_and(|file| file != manifest) {
        return Ok(());
    }
    let _turn = ONE_AT_A_TIME.lock();
    let project = Project::load_confined(&root).map_err(invalid)?;
    if let Some(download) = project.downloads.first() {
        return Err(invalid(format_args!(
            "nodes do not download the source {:?}; copy it into the image, or use `euston image push`",
            download.url
        )));
    }
    for warning in &project.warnings {
        tracing::warn!(
            app = project.app.name,
            warning,
            "in the spin.toml of an image"
        );
    }
    fs::remove_dir_all(&root).map_err(UnpackError::Write)?;
    let mut unpacker = Unpacker::new(&project.app.to_json(), bundle_dir)?;
    for (digest, content) in project.blobs {
        let file = unpacker.builder.store(&mut &content[..], None)?;
        unpacker.stored.insert(digest, file);
    }
    unpacker.finish()
}
