//! Packs files of this machine into a layer.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{EntryType, Header};

use crate::layout::{Layer, TAR_LAYER};
use crate::roles::{self, RolesFile};
use crate::{Algorithm, Digest, Hasher};

/// A compressed tar archive that is being written. Its digest depends only on what was added.
pub struct FileLayer {
    archive: tar::Builder<Hashed<GzEncoder<Vec<u8>>>>,
    keeps_times: bool,
}

impl FileLayer {
    /// Without `keeps_times`, all files are dated 1970.
    pub fn new(keeps_times: bool) -> Self {
        let output = GzEncoder::new(Vec::new(), Compression::fast());
        Self {
            archive: tar::Builder::new(Hashed(output, Hasher::new(Algorithm::Sha256))),
            keeps_times,
        }
    }

    /// Adds an empty directory. Paths are relative to the image's root.
    ///
    /// # Errors
    /// If the path is absolute or has `..`.
    pub fn add_directory(&mut self, path: &Path) -> io::Result<()> {
        let mut header = header(EntryType::Directory, 0);
        self.archive.append_data(&mut header, path, io::empty())
    }

    /// Adds a copy of the file `from`.
    ///
    /// # Errors
    /// The same, or if the file cannot be read or changes its size meanwhile.
    pub fn add_file(&mut self, path: &Path, from: &Path) -> io::Result<()> {
        let file = File::open(from)?;
        let metadata = file.metadata()?;
        let mut header = header(EntryType::Regular, metadata.len());
        if self.keeps_times {
            header.set_mtime(metadata.mtime().try_into().unwrap_or(0));
        }
        let mut content = file.take(metadata.len());
        self.archive.append_data(&mut header, path, &mut content)?;
        match content.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("it changed while it was read")),
        }
    }

    /// Adds a file with this content.
    ///
    /// # Errors
    /// If the path is absolute or has `..`.
    pub fn add_content(&mut self, path: &Path, content: &[u8]) -> io::Result<()> {
        let mut header = header(EntryType::Regular, content.len() as u64);
        self.archive.append_data(&mut header, path, content)
    }

    pub(crate) fn of_roles(roles: &RolesFile) -> io::Result<Self> {
        let mut layer = Self::new(false);
        layer.add_content(Path::new(roles::FILE), &serde_json::to_vec(roles)?)?;
        Ok(layer)
    }

    /// Completes the archive.
    ///
    /// # Errors
    /// If it cannot be compressed.
    pub fn finish(self) -> io::Result<PackedLayer> {
        let Hashed(output, hasher) = self.archive.into_inner()?;
        Ok(PackedLayer::new(output.finish()?.into(), hasher.finish()))
    }
}

/// A complete [`FileLayer`].
pub struct PackedLayer {
    pub(crate) layer: Layer,
    /// The digest of the uncompressed archive.
    pub(crate) diff_id: Digest,
}

impl PackedLayer {
    fn new(content: Bytes, diff_id: Digest) -> Self {
        let layer = Layer::new(&format!("{TAR_LAYER}+gzip"), content);
        Self { layer, diff_id }
    }

    /// Writes it for [`Self::restore`].
    ///
    /// # Errors
    /// Those of `output`.
    pub fn save(&self, mut output: impl Write) -> io::Result<()> {
        output.write_all(self.header().as_bytes())?;
        output.write_all(&self.layer.content)
    }

    /// `None` if the bytes are damaged.
    pub fn restore(mut saved: Bytes) -> Option<Self> {
        let header = saved.split_to(saved.iter().position(|byte| *byte == b'\n')? + 1);
        let (diff_id, _) = str::from_utf8(&header).ok()?.split_once(' ')?;
        Some(Self::new(saved, diff_id.parse().ok()?)).filter(|packed| header == packed.header())
    }

    /// The diff ID, and a checksum of it and the content.
    fn header(&self) -> String {
        let both = format!("{}{}", self.diff_id, self.layer.descriptor.digest);
        format!("{} {}\n", self.diff_id, Digest::of(both.as_bytes()))
    }
}

fn header(kind: EntryType, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(if kind.is_dir() { 0o755 } else { 0o644 });
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

struct Hashed<W>(W, Hasher);

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(bytes)?;
        self.1.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
