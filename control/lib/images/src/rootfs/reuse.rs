//! Takes unchanged layers from an earlier image's bundle, as hard links.

use std::fs;
use std::path::{Path, PathBuf};

use super::tree::{Change, FileId, Node};
use super::{Builder, UnpackError};
use crate::bundle::{PROGRAM, ROOT};
use crate::layout::Descriptor;

/// Has a listing for each layer that is in the bundle unchanged, named by the layer's digest.
const LISTINGS: &str = "layers";

/// The entries of a layer that has only directories and regular files, with the content of each file.
pub(super) type Listing = Vec<(PathBuf, Option<FileId>)>;

pub(super) fn listing(changes: &[(PathBuf, Change)]) -> Option<Listing> {
    let entries = changes.iter().map(|(path, change)| match change {
        Change::Add(Node::Directory) => Some((path.clone(), None)),
        Change::Add(Node::File(file)) => Some((path.clone(), Some(*file))),
        _ => None,
    });
    entries.collect()
}

fn listing_path(bundle: &Path, layer: &Descriptor) -> PathBuf {
    bundle.join(LISTINGS).join(layer.digest.hex())
}

fn program_mark(bundle: &Path, layer: &Descriptor) -> PathBuf {
    listing_path(bundle, layer).with_extension("program")
}

/// Links the program of `base` into `bundle`, if it is that of `layer`.
pub(crate) fn link_program(base: &Path, layer: &Descriptor, bundle: &Path) -> bool {
    program_mark(base, layer).exists()
        && fs::hard_link(base.join(PROGRAM), bundle.join(PROGRAM)).is_ok()
}

impl Builder {
    /// Applies a layer from the bundle `base`. Returns false, and changes nothing, if that does not have it.
    pub(crate) fn reuse(&mut self, layer: &Descriptor, base: &Path) -> Result<bool, UnpackError> {
        let find = || {
            let stored = fs::read(listing_path(base, layer)).ok()?;
            let (media_type, listing): (String, Listing) = serde_json::from_slice(&stored).ok()?;
            (media_type == layer.media_type && layer.title().is_none()).then_some(listing)
        };
        let Some(listing) = find() else {
            return Ok(false);
        };
        let (root, mut changes) = (base.join(ROOT), Vec::new());
        for (path, file) in listing {
            let node = match file {
                Some(_) => Node::File(self.borrow(root.join(&path))?),
                None => Node::Directory,
            };
            changes.push((path, Change::Add(node)));
        }
        self.apply_changes(layer, changes)?;
        Ok(true)
    }

    fn borrow(&mut self, file: PathBuf) -> Result<FileId, UnpackError> {
        self.charge(file.metadata().map_err(UnpackError::Read)?.len())?;
        let id = self.next_id()?;
        self.borrowed.insert(id, file);
        Ok(id)
    }

    /// Records which layers a later image can take from `bundle`.
    pub(crate) fn record(&self, bundle: &Path, program: &Descriptor) -> std::io::Result<()> {
        fs::create_dir(bundle.join(LISTINGS))?;
        for (layer, listing) in &self.listings {
            let is_intact = |(path, file): &(PathBuf, Option<FileId>)| {
                file.is_none_or(|file| self.tree.get(path) == Some(&Node::File(file)))
            };
            // JSON cannot hold a name that is not UTF-8.
            if listing.iter().all(is_intact)
                && let Ok(json) = serde_json::to_vec(&(&layer.media_type, listing))
            {
                fs::write(listing_path(bundle, layer), json)?;
            }
        }
        fs::write(program_mark(bundle, program), "")
    }
}
